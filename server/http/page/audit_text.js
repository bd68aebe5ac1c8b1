// Describes a record of the audit log as a sentence, whose subject is the record's user.

import { readable } from "./command.js";
import { count, h, place } from "./dom.js";

/** @type {Record<string, string>} */
const IRREGULAR = {
  cancel: "cancelled",
  copy: "copied",
  give: "gave",
  leave: "left",
  make: "made",
  read: "read",
  retry: "retried",
  run: "ran",
  set: "set",
  submit: "submitted",
  take: "took",
};
/** @param {string} verb */
const past = (verb) => IRREGULAR[verb] ?? verb.replace(/e?$/, "ed");

/** Methods whose names do not read as a verb and its object. @type {Record<string, string>} */
const METHODS = {
  Backup: "make a backup",
  Certify: "change or check the certificates",
  ChangeAccess: "change users, roles or tokens",
  CreateBrowserCode: "create a sign-in link",
  ExchangeIdToken: "sign in with single sign-on",
  Logout: "sign out",
  ReadAudit: "read the audit log",
  RedeemBrowserCode: "use a sign-in link",
  RedeemInvitation: "accept an invitation",
  WhoAmI: "check their permissions",
};
/** By the permission that a request needs. @type {Record<string, string>} */
const VERBS = {
  run: "submit",
  shell: "request a terminal:",
  get: "request",
  put: "request",
  forward: "request a port forward:",
  docker: "submit the Docker operation",
  output: "read the output of",
  cancel: "cancel",
  view: "view",
  login: "sign in",
};
/** The extra tasks of a run. @type {Record<string, string>} */
const STEPS = {
  before: "the hook before a batch",
  after: "the hook after a batch",
  check: "the check between batches",
  verify: "the health check",
};
const ACCESS_CHANGE = /^(set|remove|revoke|link)_/;
const METHOD =
  /^((?:[A-Z][a-z]*){2,}|Backup|Certify|Logout|Join|Leave|Renew)\b( \(dry run\))?([^]*)/;

/** @param {string} text */
const code = (text) => text && h("code", {}, text);
/** @param {string} view @param {string} id @param {any} text */
const link = (view, id, text) => h("a", { href: place(view, id) }, text);
/** @param {string[]} [roles] */
const withRoles = (roles) =>
  roles?.length && `with the role${roles[1] ? "s" : ""} ${roles.join(", ")}`;
/** @param {string} [reason] */
const because = (reason) => reason && `(${reason})`;

/** @typedef {(id: string) => any} RunLink */

/** A task or run. Only its outcome shows whether it ran. @param {any} l  a record */
function started(l) {
  const isCopy = l.verb === "get" || l.verb === "put";
  const command = readable(isCopy ? l.command?.replace(/^(send|receive) /, "($1) ") : l.command);
  const what = l.job ? `job ${l.job}` : code(command) || "a command";
  const exists = l.task && !l.refused && !l.failed; // such a request may have created no task
  let verb = VERBS[l.verb] ?? "submit";
  if (verb === "submit" && l.event === "run_create") verb = "start a run of";
  if (l.step) verb = `submit ${STEPS[l.step] ?? `the ${l.step} command`}${l.job ? " of" : ":"}`;
  return [
    verb,
    exists ? link(l.event === "run_create" ? "runs" : "tasks", l.task, what) : what,
    l.as_user && `as the Unix user ${l.as_user}`,
    l.schedule && `for schedule ${l.schedule}`,
    l.args?.retry_of && "as a retry",
  ];
}

/** @param {any} a */
function labelChange({ labels = [], remove = [] }) {
  const set = labels.map((/** @type {any} */ one) => `${one.key}=${one.value ?? ""}`).join(", ");
  const texts = [set && `set ${set}`, remove.length > 0 && `removed ${remove.join(", ")}`];
  return ["change the host's labels:", texts.filter(Boolean).join("; ")];
}

/** @param {any} a @param {any} l */
function removal(a, l) {
  if (l.verb === "login") return ["sign out"];
  if (a.token) return ["revoke the token", code(a.token)];
  return a.user ? ["remove user", a.user] : ["remove role", a.role];
}

/**
 * For each event, a phrase that starts with a verb, and the parts that follow it.
 * @type {Record<string, (args: any, record: any, runLink: RunLink) => any[]>}
 */
const EVENTS = {
  task_submit: (_, l) => started(l),
  task_create: (_, l) => started(l),
  run_create: (_, l) => started(l),
  task_cancel: (a) => ["cancel", link("tasks", a.task_id, "a task"), because(a.reason)],
  run_change: (a, _, runLink) => [a.verb.toLowerCase(), runLink(a.run_id), because(a.reason)],
  job_set: (a, l) =>
    l.command?.includes(` ${a.name} remove`)
      ? ["remove job", a.name]
      : ["save job", link("jobs", a.name, a.name)],
  schedule_set: ({ schedule: s }) => ["save schedule", link("schedule", s.name, s.name)],
  schedule_change: (a) => [`${a.verb.toLowerCase()} schedule`, a.name],
  schedule_fire: (a, l) => [
    "start",
    l.run && !l.failed ? link("runs", l.run, `schedule ${a.name}`) : `schedule ${a.name}`,
  ],
  group_set: (a) => (a.selection ? ["save group", a.name] : ["remove group", a.name]),
  notify_target_set: (a) => ["save notification target", a.target.name],
  notify_target_change: (a) => [`${a.verb.toLowerCase()} notification target`, a.name],
  agent_label: labelChange,
  agent_pause: (a) => (a.reason ? ["pause the host", because(a.reason)] : ["resume the host"]),
  agent_delete: (_, l) => [l.actor === "host" ? "leave the cluster" : "delete the host"],
  agent_join: (a) => ["join the cluster with the join token", code(a.token_id)],
  agent_machine_change: (_, l) => ["take over the host's name:", l.command],
  agent_token_create: () => ["create a token for the host"],
  agent_token_revoke: (a) => [`revoke the host's ${a.keep_newest ? "old " : ""}tokens`],
  join_token_create: (a) => ["create the join token", code(a.id), `for ${count(a.uses, "host")}`],
  join_token_revoke: (a) => ["revoke the join token", code(a.id)],
  user_invite: (a) => ["invite", a.user, withRoles(a.roles)],
  invitation_redeem: () => ["accept an invitation"],
  sso_login: () => ["sign in with single sign-on"],
  user_set: (a) => ["save user", a.user.name, withRoles(a.user.roles)],
  user_link: (a) => [a.identity ? "link user" : "unlink user", a.user],
  user_token_create: (a) => ["create a token for", a.token.user],
  role_set: (a) => ["save role", a.role.name],
  group_mapping_set: ({ mapping: m }) =>
    m.roles ? ["save the mapping", m.group, withRoles(m.roles)] : ["remove the mapping", m.group],
  access_remove: removal,
  hold_release: () => ["release the work on hold"],
  refusals: () => ["make more requests"],
};

/** What a request for a node, run, schedule or user would do, if its arguments show that. */
function requestedChange(/** @type {string} */ method, /** @type {any} */ a) {
  const kind = /^Change(Node|Run|Schedule)$/.exec(method)?.[1].toLowerCase();
  if (kind && a.verb === "LEAD") return "give the leadership to node";
  if (kind && typeof a.verb === "string") return `${a.verb.toLowerCase()} ${kind}`;
  const key = method === "ChangeAccess" && Object.keys(a).find((k) => ACCESS_CHANGE.test(k));
  return key ? key.replace("_", " ") : undefined;
}

/** A request that changed nothing, or an event of a newer node. @param {any} l */
function request(l, /** @type {RunLink} */ runLink) {
  const [, method, dryRun, rest] = METHOD.exec(l.command ?? "") ?? [];
  if (method) {
    const words = method.replace(/Extended/, "").replace(/\B[A-Z]/g, " $&").toLowerCase();
    const general = METHODS[method] ?? words.replace(/\bagent(s?)$/, "host$1");
    const phrase = requestedChange(method, l.args ?? {}) ?? general;
    if (!dryRun) return [phrase, rest.trim()];
    if (l.refused || l.failed) return [phrase, rest.trim(), "(as a preview)"];
    return [`preview a request to ${phrase}`, rest.trim()];
  }
  const object = l.run ? runLink(l.run) : l.task && link("tasks", l.task, "a task");
  if (!l.command && object && ["output", "view", "cancel"].includes(l.verb))
    return [VERBS[l.verb], object];
  if (l.verb in VERBS && l.verb !== "login" && l.command) return started(l);
  return [`make a request (${l.verb ?? l.event})`, code(l.command)];
}

/** @param {any} l  a record @param {RunLink} runLink */
export function sentence(l, runLink) {
  let parts;
  try {
    parts = EVENTS[l.event]?.(l.args ?? {}, l, runLink);
  } catch {
    parts = null; // stored records of earlier releases have other fields
  }
  const [phrase, ...rest] = parts ?? request(l, runLink);
  const text = l.refused || l.failed ? `tried to ${phrase}` : phrase.replace(/^\w+/, past);
  return [text[0].toUpperCase() + text.slice(1), rest.filter(Boolean).map((part) => [" ", part])];
}
