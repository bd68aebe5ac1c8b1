// #/schedules : all schedules. #/schedule/NAME : one of them.

import { ask, get, newId } from "./api.js";
import {
  badge,
  confirmed,
  count,
  fields,
  fill,
  fixedButton,
  follow,
  h,
  hostList,
  leaveFor,
  notices,
  place,
  when,
} from "./dom.js";
import { holdNote } from "./hold.js";
import { keepFresh } from "./live.js";
import { ifPlan, planText, span, warningNotes } from "./plan.js";
import { jobLink, parameterText, scheduleLink } from "./runs.js";
import { pager } from "./search.js";
import { table } from "./table.js";
import { may, mayCancel, mayReplace } from "./who.js";

const PAGE = 200;
const POLL_MS = 5000; // a due time that starts no run sends no event

/** @param {any} s */
function timesOf(s) {
  if (s.when === "join" || s.when === "boot") return `on ${s.when}`;
  if (s.at_ms) return "once";
  return s.cron ? `${s.cron} ${s.timezone}` : `every ${span(s.every_ms)}`;
}

/** @param {any} s */
function healthOf({ health }) {
  const failures = health.consecutive_failures;
  const skipped = health.skipped_hosts?.count;
  return [
    badge(health.state, health.state === "held" ? "on hold" : health.state),
    failures > 1 && ` (${count(failures, "failure")} in a row)`,
    health.reason && h("div", { class: "soft" }, health.reason),
    skipped > 0 && h("div", { class: "soft" }, `Skipping ${count(skipped, "host")}`),
  ];
}

/** The hosts that a schedule keeps skipping, oldest first. @param {any} skipped */
const skippedHosts = ({ count: total, listed }) => [
  listed.map((/** @type {any} */ host) =>
    h("div", {}, `${host.agent}: ${host.reason}, first skipped `, when(host.since_ms)),
  ),
  total > listed.length && h("div", { class: "soft" }, `${total - listed.length} not listed`),
];

/** Oldest first. @param {any} s @returns {any[]} */
const resultsOf = (s) =>
  s.health.recent_results.toSorted(
    (/** @type {any} */ a, /** @type {any} */ b) => a.time_ms - b.time_ms,
  );

/** @param {any} r  a recent result */
function resultText(r) {
  if (r.result === "not_started") return "no run started";
  if (r.result === "succeeded") return "succeeded";
  return r.agents_failed > 0
    ? `failed on ${r.agents_failed} of ${count(r.agents, "host")}`
    : "did not complete on all hosts";
}

/** One mark for each recent result, with the newest on the right. @param {any} s */
function strip(s) {
  const marks = resultsOf(s).map((r) => {
    const text = `${new Date(r.time_ms).toLocaleString("en-GB")}: ${resultText(r)}`;
    const mark = { class: r.result, title: text, "aria-label": text };
    return r.run
      ? h("a", { ...mark, href: place("runs", r.run) })
      : h("span", { ...mark, role: "img" });
  });
  const group = { class: "strip", role: "group", "aria-label": `Recent results of ${s.name}` };
  return marks.length > 0 && h("div", group, marks);
}

/** @param {any} s */
const lastSuccess = ({ health }) =>
  health?.last_success_ms ? when(health.last_success_ms) : "never";

/** @param {any} s */
const recentOf = (s) => [
  strip(s),
  h(
    "div",
    { class: "soft" },
    s.last_run
      ? [
          h("a", { href: place("runs", s.last_run) }, "Last run"),
          !s.last_reason && [" ", when(s.last_ms)], // otherwise it is the time of a missed run
        ]
      : "No run yet",
  ),
  s.health.last_result === "failed" &&
    h("div", { class: "soft" }, "Last success: ", lastSuccess(s)),
];

/** @param {any} s */
const nextOf = (s) => when(s.next_ms);

/** The columns that the overview shows too. @type {import("./table.js").Column[]} */
export const SCHEDULE_COLUMNS = [
  { name: "Name", look: "lead", of: (s) => h("b", {}, scheduleLink(s.name)) },
  {
    name: "Command",
    look: "clip",
    of: (s) => [
      h("span", { class: "mono", title: s.cmd }, s.cmd),
      h("div", { class: "soft", title: s.selection }, "on ", s.selection),
    ],
  },
  { name: "Health", look: "prose", of: healthOf },
  { name: "Recent results", look: "results", of: recentOf },
  { name: "Next run", look: "tight", labelled: true, sorted: "ascending", of: nextOf },
];

/**
 * @param {any} s @param {import("./dom.js").Notices} said @param {AbortSignal} signal
 * @param {(removed: boolean) => any} done @param {string} [look]  of the buttons
 */
function buttons(s, { reporting }, signal, done, look) {
  const path = `/v1/schedules/${encodeURIComponent(s.name)}`;
  /** @param {string} verb */
  const change = (verb) => reporting(() => ask("POST", `${path}/${verb}`).then(() => done(false)));
  const remove = reporting(async () => {
    const text = "No further runs will start. Runs in progress continue.";
    if (!(await confirmed(signal, `Remove schedule ${s.name}?`, text, "Remove schedule"))) return;
    await ask("DELETE", path);
    await done(true);
  });
  const request = `${path}/run-now?id=${newId("web")}`;
  const runNow = reporting(async () => {
    const preview = await ask("POST", `${request}&dry-run=true`);
    if (!(await confirmed(signal, `Run ${s.name} now?`, planText(preview), "Start run"))) return;
    leaveFor(signal, place("runs", (await ask("POST", `${request}&${ifPlan(preview)}`)).run));
  });
  return (
    mayCancel(s) && [
      may("run") && h("button", { class: look, onclick: runNow }, "Run now\u2026"),
      mayReplace(s) && h("button", { class: look, onclick: remove }, "Remove\u2026"),
      fixedButton("Pause", !s.paused, change("pause"), look),
      may("run") && fixedButton("Resume", s.paused, change("resume"), look),
    ]
  );
}

/** The hosts of a schedule that runs at join or boot. */
const hostStates = (/** @type {any} */ { done, failed, due, running, listed }) => [
  `${done} done, ${failed} failed, ${due} due, ${running} running`,
  listed.map((/** @type {any} */ host) =>
    h(
      "div",
      {},
      `${host.agent}: `,
      host.run ? h("a", { href: place("runs", host.run) }, host.state) : host.state,
      host.reason && `: ${host.reason}`,
    ),
  ),
];

/** @type {import("./main.js").View} */
export async function schedule(page) {
  const name = page.path[1];
  const edit = (/** @type {any} */ s) =>
    may("run") &&
    mayReplace(s) &&
    h("a", { class: "button", href: place("schedule", name, "edit") }, "Edit");
  const [top, said] = [h("div"), notices()];
  const rows = table(
    "Recent results",
    [
      { name: "Due", look: "tight", sorted: "descending", of: (r) => when(r.time_ms) },
      {
        name: "Result",
        of: (r) => badge(r.result === "succeeded" ? "ok" : "failed", resultText(r)),
      },
      { name: "Run", of: (r) => r.run && h("a", { href: place("runs", r.run) }, "View run") },
    ],
    () => "No results yet.",
    (r) => `${r.time_ms} ${r.run}`,
  );
  const done = (/** @type {boolean} */ removed) =>
    removed ? leaveFor(page.signal, place("schedules"), true) : refresh();

  async function refresh() {
    const reply = await get(`/v1/schedules/${encodeURIComponent(name)}`, page.signal);
    const { index, term, node, stale, ...s } = reply;
    const skipped = s.health.skipped_hosts;
    const runName = s.spec?.job || s.cmd.slice(0, 100);
    said.about([s.revision, s.paused]);
    follow(top, s, () => [
      h(
        "div",
        { class: "head" },
        h("h1", { tabindex: "-1" }, `Schedule ${name}`),
        h("div", { class: "actions" }, edit(s), buttons(s, said, page.signal, done)),
      ),
      s.health.state === "held" && holdNote("This schedule is"),
      warningNotes(s.warnings),
      fields([
        ["Health", healthOf(s)],
        ["Note", s.warning],
        ["Results", strip(s) || ""],
        ["Job", s.spec?.job && jobLink(s.spec.job)],
        ["Parameters", parameterText(s.spec ?? {})],
        ["Command", h("code", {}, s.cmd)],
        ["Hosts", hostList(s.selection)],
        ["Progress", s.host_states && hostStates(s.host_states)],
        ["Skipped hosts", skipped?.count ? skippedHosts(skipped) : ""],
        ["Times", h("span", { class: "mono" }, timesOf(s))],
        ["Next run", nextOf(s)],
        ["Last run", s.last_run && h("a", { href: place("runs", s.last_run) }, runName)],
        ["Last success", lastSuccess(s)],
        ["Owner", s.submitted_by],
      ]),
    ]);
    rows.show(resultsOf(s).toReversed());
  }
  await refresh();
  keepFresh(page.signal, refresh, ({ data }) => String(data.id).startsWith(name));
  page.every(POLL_MS, refresh);
  return {
    title: `Schedule ${name}`,
    body: [
      said.node,
      top,
      h(
        "div",
        { class: "bar" },
        h("h2", {}, "Recent results"),
        h("a", { class: "right", href: place("runs", { schedule: name }) }, "View all runs"),
      ),
      rows.node,
    ],
  };
}

/** @type {import("./main.js").View} */
export async function schedules(page) {
  const said = notices();
  const top = h("div");
  const more = h("div", { class: "more" });
  const add = () =>
    may("run") &&
    h("a", { class: "button main", href: place("schedules", "new") }, "New schedule");
  const rows = table(
    "Schedules",
    [
      ...SCHEDULE_COLUMNS.slice(0, -1),
      {
        ...SCHEDULE_COLUMNS[SCHEDULE_COLUMNS.length - 1],
        of: (s) => [nextOf(s), " ", h("div", { class: "soft mono" }, timesOf(s))],
      },
      {
        name: "Actions",
        look: "tight full",
        of: (s) => h("div", { class: "pairs" }, buttons(s, said, page.signal, refresh, "plain")),
      },
    ],
    () => ["No schedules yet. ", add()],
    (s) => s.name,
  );

  async function refresh() {
    const paging = new URLSearchParams({ limit: String(PAGE), page: page.query.get("page") ?? "" });
    const reply = await get("/v1/schedules?" + paging, page.signal);
    // Pages are divided by name. Each shows its schedules by their next run.
    const due = (/** @type {any} */ s) => s.next_ms || Number.MAX_SAFE_INTEGER;
    /** @type {any[]} */
    const listed = reply.schedules;
    const all = listed.toSorted((a, b) => due(a) - due(b) || a.paused - b.paused);
    fill(more, pager(page, reply.next_page, "First", "Next"));
    const held = all.filter((/** @type {any} */ s) => s.health.state === "held").length;
    follow(top, held, () => held > 0 && holdNote(count(held, "schedule is", "schedules are")));
    rows.show(all);
  }
  await refresh();
  keepFresh(page.signal, refresh, (change) => change.event !== "agent");
  page.every(POLL_MS, refresh);
  return {
    title: "Schedules",
    body: [
      h(
        "div",
        { class: "head" },
        h("h1", { tabindex: "-1" }, "Schedules"),
        h("div", { class: "actions" }, add()),
      ),
      top,
      said.node,
      rows.node,
      more,
    ],
  };
}
