// #/schedules : all schedules. #/schedule/NAME : one of them. #/schedules/new : the form for one.
// #/schedule/NAME/edit : its editor.

import { ask, get, getCompatibly, newId } from "./api.js";
import { commandOptions, selection } from "./begin.js";
import {
  badge,
  confirmed,
  count,
  errorNote,
  fields,
  fill,
  follow,
  h,
  hostList,
  place,
  when,
} from "./dom.js";
import { changesText, editSchedule } from "./edit.js";
import { holdNote } from "./hold.js";
import { keepFresh, latest } from "./live.js";
import { ifPlan, planText, span, warningNotes } from "./plan.js";
import { scheduleLink } from "./runs.js";
import { pager } from "./search.js";
import { table } from "./table.js";
import { may, mayCancel, mayReplace, onlyJobs } from "./who.js";

const PAGE = 200;
const TYPING_MS = 300;
const POLL_MS = 5000; // a due time that starts no run sends no event

/** @param {any} s */
function timesOf(s) {
  if (s.when === "join" || s.when === "boot") return `on ${s.when}`;
  if (s.at_ms) return "once";
  return s.cron ? `${s.cron} ${s.timezone}` : `every ${span(s.every_ms)}`;
}

/** `health` is missing if the node runs an earlier version. @param {any} s */
function healthOf({ health, last_reason }) {
  if (!health) return last_reason || "\u2013";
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
  (s.health?.recent_results ?? []).toSorted(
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
  s.health?.last_result === "failed" &&
    h("div", { class: "soft" }, "Last success: ", lastSuccess(s)),
];

/** @param {any} s */
const nextOf = (s) => (s.paused && !s.health ? badge("paused") : when(s.next_ms));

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
 * @param {any} s @param {HTMLElement} said  for errors
 * @param {(removed: boolean) => any} done @param {string} [look]  of the buttons
 */
function buttons(s, said, done, look) {
  const path = `/v1/schedules/${encodeURIComponent(s.name)}`;
  /** @param {string} text @param {string} method @param {string} verb @param {string[]} [q] */
  const button = (text, method, verb, q) => {
    const onclick = async () => {
      if (q && !(await confirmed(q[0], q[1], q[2]))) return;
      try {
        await ask(method, path + verb);
        fill(said);
        await done(method === "DELETE");
      } catch (error) {
        fill(said, errorNote(error));
      }
    };
    return [h("button", { class: look, onclick }, text), " "];
  };
  const request = `${path}/run-now?id=${newId("web")}`;
  async function runNow() {
    fill(said);
    const preview = await ask("POST", `${request}&dry-run=true`);
    if (!(await confirmed(`Run ${s.name} now?`, planText(preview), "Start run"))) return;
    location.hash = place("runs", (await ask("POST", `${request}&${ifPlan(preview)}`)).run);
  }
  const start = () => runNow().catch((error) => fill(said, errorNote(error)));
  return (
    mayCancel(s) && [
      may("run") && [h("button", { class: look, onclick: start }, "Run now\u2026"), " "],
      (!s.paused || may("run")) &&
        button(s.paused ? "Resume" : "Pause", "POST", s.paused ? "/resume" : "/pause"),
      mayReplace(s) &&
        button("Remove\u2026", "DELETE", "", [
          `Remove schedule ${s.name}?`,
          "No further runs will start. Runs in progress continue.",
          "Remove schedule",
        ]),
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
  if (page.path[2] === "edit") return editSchedule(page);
  const edit = (/** @type {any} */ s) =>
    may("run") &&
    mayReplace(s) &&
    h("a", { class: "button", href: place("schedule", name, "edit") }, "Edit");
  const [top, said] = [h("div"), h("div")];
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
    removed ? location.replace(place("schedules")) : refresh();

  async function refresh() {
    const reply = await get(`/v1/schedules/${encodeURIComponent(name)}`, page.signal);
    const { index, term, node, stale, ...s } = reply;
    const skipped = s.health?.skipped_hosts;
    follow(top, s, () => [
      h(
        "div",
        { class: "head" },
        h("h1", { tabindex: "-1" }, `Schedule ${name}`),
        h("div", { class: "actions" }, edit(s), buttons(s, said, done)),
      ),
      s.health?.state === "held" && holdNote("This schedule is"),
      warningNotes(s.warnings),
      fields([
        ["Health", healthOf(s)],
        ["Note", s.warning],
        ["Results", strip(s) || ""],
        ["Command", h("code", {}, s.cmd)],
        ["Agents", hostList(s.selection)],
        ["Hosts", s.host_states && hostStates(s.host_states)],
        ["Skipped hosts", skipped?.count ? skippedHosts(skipped) : ""],
        ["Times", h("span", { class: "mono" }, timesOf(s))],
        ["Next run", nextOf(s)],
        ["Last run", s.last_run && h("a", { href: place("runs", s.last_run) }, s.last_run)],
        ["Last success", s.health && lastSuccess(s)],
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
      said,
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
  const said = h("div");
  const top = h("div");
  const more = h("div", { class: "more" });
  const add = () =>
    may("run") &&
    !onlyJobs() && // the form takes only a command
    h("a", { class: "button main", href: place("schedules", "new") }, "New schedule");
  const rows = table(
    "Schedules",
    [
      ...SCHEDULE_COLUMNS.slice(0, -1),
      {
        ...SCHEDULE_COLUMNS[SCHEDULE_COLUMNS.length - 1],
        of: (s) => [nextOf(s), " ", h("div", { class: "soft mono" }, timesOf(s))],
      },
      { name: "Actions", look: "tight full", of: (s) => buttons(s, said, refresh, "plain") },
    ],
    () => ["No schedules yet. ", add()],
    (s) => s.name,
  );

  async function refresh() {
    const paging = new URLSearchParams({ limit: String(PAGE), page: page.query.get("page") ?? "" });
    const reply = await getCompatibly("/v1/schedules?stale=false", String(paging), page.signal);
    // Pages are divided by name. Each shows its schedules by their next run.
    const due = (/** @type {any} */ s) => s.next_ms || Number.MAX_SAFE_INTEGER;
    /** @type {any[]} */
    const listed = reply.schedules;
    const all = listed.toSorted((a, b) => due(a) - due(b) || a.paused - b.paused);
    fill(more, pager(page, reply.next_page, "First", "Next"));
    const held = all.filter((/** @type {any} */ s) => s.health?.state === "held").length;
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
      said,
      rows.node,
      more,
    ],
  };
}

/** @type {import("./main.js").View} */
export async function newSchedule(page) {
  if (page.path[1] !== "new")
    throw Object.assign(new Error("This page does not exist."), { status: 404 });
  const on = selection(page.signal);
  const said = h("div");
  const next = h("span", { class: "soft", role: "status" });
  const name = h("input", { name: "name", required: true, autocomplete: "off" });
  const cron = h("input", {
    name: "cron",
    required: true,
    autocomplete: "off",
    class: "mono",
  });
  const zone = h("input", {
    name: "zone",
    value: Intl.DateTimeFormat().resolvedOptions().timeZone || "UTC",
  });
  const start = h(
    "select",
    { name: "when" },
    h("option", { value: "time" }, "At set times"),
    h("option", { value: "join" }, "When a host joins"),
    h("option", { value: "boot" }, "When a host joins or boots"),
  );
  const times = [
    h("div", {}, h("label", {}, "Cron expression (minute hour day month weekday)", cron), next),
    h("label", {}, "Time zone", zone),
  ];
  start.addEventListener("change", () => {
    cron.required = start.value === "time";
    for (const field of times) field.hidden = !cron.required;
  });
  const command = h("textarea", {
    name: "command",
    rows: "4",
    required: true,
    spellcheck: "false",
  });
  const options = commandOptions();
  const put = (/** @type {string} */ query, /** @type {string} */ cmd) =>
    ask("PUT", `/v1/schedules/${encodeURIComponent(name.value.trim() || "new")}${query}`, {
      body: {
        ...(start.value === "time"
          ? { cron: cron.value.trim(), timezone: zone.value.trim() }
          : { when: start.value }),
        selection: on.input.value.trim() || "*",
        spec: { cmd, ...options.spec() },
      },
      signal: page.signal,
    });

  const showTimes = latest(
    async () => {
      if (!cron.value.trim()) return ["For example, 30 2 * * * is every night at 02:30."];
      try {
        const reply = await put("?dry-run=true", command.value || "true");
        return [
          "Next: ",
          reply.next_ms
            .slice(0, 3)
            .map((/** @type {number} */ ms) => [new Date(ms).toLocaleString("en-GB"), "; "]),
        ];
      } catch (/** @type {any} */ error) {
        return [error.message];
      }
    },
    (text) => fill(next, text),
  );
  let timer = 0;
  const look = () => {
    clearTimeout(timer);
    timer = setTimeout(showTimes, TYPING_MS);
  };
  cron.addEventListener("input", look);
  zone.addEventListener("input", look);
  showTimes();

  async function save(/** @type {Event} */ e) {
    e.preventDefault();
    try {
      const report = await put("?dry-run=true", command.value);
      const title = name.value.trim();
      if (report.result !== "created") {
        const text = [h("p", {}, "A schedule with this name already exists."), changesText(report)];
        if (!(await confirmed(`Replace ${title}?`, text, "Replace schedule"))) return;
      } else if (report.warnings) {
        const text = warningNotes(report.warnings);
        if (!(await confirmed(`Save ${title}?`, text, "Save anyway"))) return;
      }
      await put("", command.value);
      location.replace(place("schedules"));
    } catch (error) {
      fill(said, errorNote(error));
    }
  }
  return {
    title: "New schedule",
    body: [
      h("div", { class: "head" }, h("h1", { tabindex: "-1" }, "New schedule")),
      said,
      h(
        "form",
        { class: "stack", onsubmit: save },
        h("label", {}, "Name", name),
        h("label", {}, "Start", start),
        ...times,
        on.node,
        h("label", {}, "Command", command),
        options.node,
        h("div", {}, h("button", { class: "main" }, "Save schedule")),
      ),
    ],
  };
}
