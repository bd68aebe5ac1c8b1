// Describes the plan of a run, as the node reports it, before the run starts and afterwards.

import { readable } from "./command.js";
import { count, duration, fields, h, shown, someOf, whole } from "./dom.js";
import { stepsOf, unselected } from "./steps.js";

const NAMED = 8;
const SIZES_NAMED = 6;
const LEFT = " (deleted, replaced or relabelled)";
/** @type {Record<string, string>} */
const CHECKS = { check: " in the check between batches", verify: " in the health check" };

/** "2 min" rather than "2 min 0 s". @param {number} ms */
export const span = (ms) => duration(ms).replace(/ 0 \w+$|\.0(?= s)/, "");
const code = (/** @type {string} */ text) => h("code", {}, text);

/** The size of each batch if all hosts succeed. @param {any} plan @param {number} total */
function batchesOf({ batch_sizes: sizes, groups, unfinished = 0, unavailable = 0 }, total) {
  const batches = [];
  let start = 0;
  for (const { hosts } of groups?.length ? groups : [{ hosts: total }]) {
    const taken = start < unfinished ? 0 : unavailable;
    for (let left = hosts; left > 0; left -= batches[batches.length - 1]) {
      const size = sizes[batches.length] ?? sizes.at(-1) ?? hosts;
      batches.push(Math.min(left, Math.max(1, size - taken)));
    }
    start += hosts;
  }
  return batches;
}

/** @param {number[]} batches @param {number} parallel */
function orderText(batches, parallel) {
  const limit = parallel > 0 && batches.some((size) => size > parallel) ? whole(parallel) : "";
  if (batches.length === 1)
    return limit ? `${limit} at a time` : batches[0] > 1 ? "All hosts at once" : "";
  if (batches.every((size) => size === 1)) return "One host at a time";
  const named = batches.slice(0, SIZES_NAMED).map(whole).join(", ");
  const more = batches.length > SIZES_NAMED ? ", \u2026" : "";
  const sizes = more ? named + more : named.replace(/, (?=[\d,]+$)/, " and ");
  const text = `${whole(batches.length)} batches of ${sizes} hosts`;
  return limit ? `${text}, at most ${limit} at a time` : text;
}

/** @param {any} plan @param {number} total @param {boolean} together  all hosts start at once */
function failureText({ stop_after: limit }, total, together) {
  if (total === 1) return "";
  if (together) return "A failure does not stop the other hosts";
  return limit > 0
    ? `Stop after ${count(limit, "failed host")}`
    : "Continue, however many hosts fail";
}

/** A command with the host that runs it. @param {any} hook */
const hookText = (hook) => (hook ? [code(hook.cmd), hook.agent && ` on ${hook.agent}`] : "");

/** What a retry has found, as pairs for `fields`. @param {any} plan */
const retryFields = ({ departed, departed_count: left, check_step: step, kept_parameters: kept }) => [
  ["Dropped", departed ? [someOf(departed.slice(0, NAMED), left), LEFT] : ""],
  ["First", step ? `Repeat the check of step ${step}` : ""],
  ["Kept from finished steps", Object.entries(kept ?? {}).map((pair) => pair.join("=")).join(", ")],
];

/** Pairs for `fields`. @param {any} plan @param {number} selected  hosts */
export function planFields(plan, selected) {
  const notify = ["Notify", plan.notify?.targets.join(", ")];
  const pause = plan.ask ? "Until you resume the run" : plan.pause_ms ? span(plan.pause_ms) : "";
  if (plan.step_plans?.length)
    return [["Job", plan.job], ["Lock", plan.lock], notify, ...retryFields(plan), ["Pause first", pause]];
  const values = plan.parameter_env ?? {};
  const withValue = (/** @type {string} */ name) =>
    Object.hasOwn(values, name) ? `${name}=${values[name]}` : name;
  const { check, verify, parallel } = plan;
  const total = Math.min(plan.pick || selected, selected);
  const batches = batchesOf(plan, total);
  const together = batches.length === 1 && (parallel === 0 || parallel >= total);
  const gaps = batches.length > 1 || plan.followed;
  const between = plan.followed ? "after each batch" : "between batches";
  return [
    ["Job", plan.job],
    ["Pick", plan.pick ? `Any ${whole(total)} of ${count(selected, "host")}` : ""],
    ["Order", orderText(batches, parallel)],
    ["Smaller batches", plan.unavailable ? `${count(plan.unavailable, "host")} out of service` : ""],
    ["Batch by label", plan.batch_by],
    ["Lock", plan.lock],
    ["On failure", failureText(plan, total, together)],
    [`Pause ${between}`, gaps ? pause : ""],
    ["Before each batch", hookText(plan.before)],
    ["After each batch", hookText(plan.after)],
    [`Check ${between}`, gaps ? hookText(check) : ""],
    ["Reboot only if", hookText(plan.reboot_if)],
    ["Reboot", plan.reboot_within_ms ? `Wait up to ${span(plan.reboot_within_ms)}` : ""],
    ["Verify", verify ? [code(verify.cmd), ` within ${span(verify.within_ms)}`] : ""],
    ["Timeout", plan.timeout_ms ? span(plan.timeout_ms) : "None"],
    ["Attempts", plan.attempts > 1 ? plan.attempts : ""],
    ["Run as", plan.as_user],
    ["Shell", plan.shell],
    ["Environment", plan.login ? "That of a login" : ""],
    ["Directory", plan.working_dir],
    ["Variables", plan.env?.map(withValue).join(", ")],
    ["Secrets", plan.secrets?.join(", ")],
    notify,
    ["Output", plan.private ? "Private" : ""],
    ...retryFields(plan),
  ];
}

/** Why a host would not start the command now; or "". @param {any} host @param {any} plan */
function obstacle({ state, paused }, plan) {
  if (state === "absent") return "Deleted or unknown, and will count as not reached";
  if (plan.pick && (paused || state !== "connected")) return "Not available now";
  if (paused) return plan.wait_paused ? "Paused; the run waits" : "Paused, and will be skipped";
  if (state === "connected") return "";
  const gone = state === "lost" || state === "never_connected";
  if (plan.no_wait || (gone && !plan.wait_for_agent_ms))
    return "Not connected, and will count as not reached";
  return gone
    ? `Not connected; the run waits up to ${span(plan.wait_for_agent_ms)}`
    : "Not connected; the run waits until the host reconnects or is declared lost";
}

/** @param {any[]} hosts */
const names = (hosts) =>
  someOf(
    hosts.slice(0, NAMED).map((host) => host.agent),
    hosts.length,
  );

/** The likely mistakes that the node has found. @param {any[]} [warnings] */
export const warningNotes = (warnings = []) =>
  warnings.map(({ field, text, fix, rule }) =>
    h(
      "div",
      { class: "note warn" },
      h("strong", {}, `Likely mistake${CHECKS[field] ?? ""}: `),
      `${text}; ${fix} `,
      h("code", {}, rule),
    ),
  );

/** @param {any} plan @param {any[]} hosts */
function commandText(plan, hosts) {
  const command = h("pre", { class: "command", tabindex: "0" });
  // Line breaks stay, so that a script can be read before it is confirmed.
  command.append(shown(readable(plan.cmd), true));
  const first = (/** @type {number} */ n) => (n > 0 ? names(hosts.slice(0, n)) : "");
  return [
    command,
    fields([
      ["Hosts", names(hosts)],
      ["Unfinished, start first", first(plan.unfinished)],
      ["Continue after the command", first(plan.resumed)],
      ...planFields(plan, hosts.length),
    ]),
  ];
}

/** @param {number} i @param {string} name @param {any} content */
export const stepBox = (i, name, content) =>
  h("div", { class: "group step" }, h("b", {}, `Step ${i + 1}: ${name}`), content);

/** The command, hosts and rules of each step, or false. @param {any} plan @param {any[]} hosts */
export const stepsText = (plan, hosts) =>
  plan.step_plans?.length > 0 &&
  stepsOf(plan, hosts).map(([step, some], i) =>
    stepBox(i, step.step, commandText({ ...step, job: "" }, some)),
  );

/** "3 hosts", or "1 of 3 hosts" for a pick. @param {{hosts: any[], plan: any}} preview */
export function hostsText({ hosts, plan }) {
  const n = new Set(hosts.map((host) => host.agent)).size;
  if (plan.step_plans?.some((/** @type {any} */ step) => step.pick))
    return `up to ${count(n, "host")}`;
  return (plan.pick && plan.pick < n ? `${whole(plan.pick)} of ` : "") + count(n, "host");
}

/** The query that makes a request fail unless it starts this plan. @param {any} preview */
export const ifPlan = (preview) => (preview.plan_digest ? `if-plan=${preview.plan_digest}` : "");

/**
 * The content of a confirmation.
 * @param {{hosts: any[], plan: any, obstacle?: string, warnings?: any[], unfinished?: any[]}} preview
 */
export function planText({ hosts, plan, obstacle: blocked, warnings, unfinished = [] }) {
  /** The hosts by name, for each text. @type {Map<string, Map<string, any>>} */
  const obstacles = new Map();
  for (const [step, some] of stepsOf(plan, hosts)) {
    for (const host of some) {
      const text = obstacle(host, step);
      if (text) obstacles.set(text, (obstacles.get(text) ?? new Map()).set(host.agent, host));
    }
  }
  const steps = stepsText(plan, hosts);
  const others = unselected(hosts, unfinished);
  return [
    warningNotes(warnings),
    steps ? [steps, fields(planFields(plan, hosts.length))] : commandText(plan, hosts),
    blocked && h("div", { class: "note warn" }, "It cannot start now: ", blocked),
    others.length > 0 &&
      h("div", { class: "note warn" }, "Unfinished hosts that are not selected: ", names(others)),
    [...obstacles].map(([text, some]) =>
      h("div", { class: "note warn" }, text, ": ", names([...some.values()])),
    ),
  ];
}
