// Which view there is for which address, and who is signed in.

import { activity } from "./activity.js";
import { agent, agents } from "./agents.js";
import {
  BASE,
  afterThese,
  ask,
  hasToken,
  learnNodes,
  loginKind,
  onTrouble,
  probeNodes,
  signIn,
  signOut,
  token,
} from "./api.js";
import { begin } from "./begin.js";
import { guardClicks } from "./clicks.js";
import { errorNote, fill, h, place, shown } from "./dom.js";
import { failureList } from "./failures.js";
import { hold } from "./hold.js";
import { addHost, labelHost } from "./host_forms.js";
import { jobForm } from "./job_form.js";
import { job, jobs } from "./jobs.js";
import { startLive, stopLive, viewLoads } from "./live.js";
import {
  finishSignOn,
  invitationForm,
  logOut,
  redeemCode,
  returnsFromProvider,
  signInForm,
} from "./login.js";
import { overview } from "./overview.js";
import { run } from "./run.js";
import { runOutput } from "./run_output.js";
import { runs } from "./runs.js";
import { scheduleForm } from "./schedule_form.js";
import { schedule, schedules } from "./schedules.js";
import { receiveSignIn, shareSignIn, visitNextNode } from "./share.js";
import { task } from "./task.js";
import { tasks } from "./tasks.js";
import { invite, users } from "./users.js";
import { learnWho, may, onlyJobs, permissionsChanged, userName } from "./who.js";

/**
 * What a view gets. `path` and `query` are those of the address, behind `#/`.
 * @typedef {object} Page
 * @property {string[]} path
 * @property {URLSearchParams} query
 * @property {AbortSignal} signal  aborted when the view is left
 * @property {(ms: number, run: () => Promise<any>) => void} every
 */
/**
 * What it makes; `update`: the query has changed.
 * @typedef {(page: Page) => Promise<{title: string, body: any, update?: () => Promise<void>}>} View
 */

/**
 * Path, name (none: not among the links), view, that of one thing.
 * @type {[string, string, View, View?][]}
 */
const VIEWS = [
  ["", "Overview", overview],
  ["agents", "Hosts", agents, agent],
  ["tasks", "Tasks", tasks, task],
  ["runs", "Runs", runs, run],
  ["failures", "Failures", failureList],
  ["jobs", "Jobs", jobs, job],
  ["schedules", "Schedules", schedules, scheduleForm],
  ["users", "Users", users],
  ["activity", "Audit log", activity],
  ["run", "", begin],
  ["schedule", "", schedules, schedule],
  ["hold", "", hold],
];
/** @type {Record<string, string>} */
const NEEDS = { activity: "admin", users: "admin" };
/** The views at other paths, where * is a name. @type {Record<string, View>} */
const FORMS = {
  "new/host": addHost,
  "new/job": jobForm,
  "new/user": invite,
  "agents/*/labels": labelHost,
  "jobs/*/edit": jobForm,
  "runs/*/output": runOutput,
  "schedule/*/edit": scheduleForm,
};
/** @param {string[]} path @returns {View | undefined} */
const formAt = (path) => FORMS[path[2] ? `${path[0]}/*/${path[2]}` : `${path[0]}/${path[1]}`];
/** The link in the header that other paths belong to. @type {Record<string, string>} */
const SECTIONS = { host: "agents", job: "jobs", run: "runs", schedule: "schedules", user: "users" };
/** These need nothing but replies of the node that gave the page. */
const EARLY = ["", "agents", "tasks", "runs"];
const SHARE_MS = 150; // for another tab to say the token
const RECHECK_MS = 5000;

const [header, trouble, main] = ["top", "trouble", "main"].map(
  (id) => /** @type {HTMLElement} */ (document.getElementById(id)),
);
/** @type {{page: Page, update?: () => Promise<void>, leave: AbortController} | null} */
let current = null;

// ---- who ---------------------------------------------------------------------

// A link that is opened in a new tab: its token comes from the others. Only pages of this very
// address hear that.
const tabs = new BroadcastChannel(BASE + "tabs");
tabs.onmessage = ({ data }) => {
  if (data.asks && hasToken()) {
    tabs.postMessage({ token: token(), login: loginKind() });
  } else if (data.token && !hasToken() && !loggingIn()) {
    signIn(data.token, data.login);
    begun();
  } else if (data.token && !hasToken() && showsInvitation()) {
    signIn(data.token, data.login);
    logIn(); // the form now warns that the invitation would replace this sign-in
  }
  if (data.gone && data.gone === token()) leave();
};

/** @param {boolean} [fresh]  the user has just signed in */
async function start(fresh) {
  const cluster = ask("GET", "/v1/cluster", { early: true });
  const known = Promise.all([learnWho(), cluster]);
  afterThese(known);
  const { path } = address();
  // A user who has just signed in may be refused. A form checks the permissions when it opens.
  const early = !fresh && EARLY.includes(path[0]) && !formAt(path) && show(known);
  if (early) early.catch(() => {}); // it is `known` that failed
  learnNodes((await known)[1].nodes.map((/** @type {any} */ n) => n.http_url));
  if (fresh && onlyJobs() && address().path[0] === "") history.replaceState(null, "", "#/jobs");
  if (await shareSignIn(fresh)) return;
  probeNodes();
  startLive();
  await (early || show());
}

const begun = (fresh = false) =>
  start(fresh).catch((error) => (error.status === 401 ? leave(error) : showError(error)));

function closeView() {
  stopLive();
  current?.leave.abort();
  current = null;
}

/** @param {any} [error]  why */
function leave(error) {
  if (error && loginKind())
    error.hint =
      loginKind() === "sso" ? "sign in again" : "ask an administrator for a new invitation";
  signOut();
  closeView();
  showHeader();
  showSignIn(error);
}

async function out() {
  const gone = token();
  let problem = null;
  try {
    if (!(await logOut())) return;
  } catch (/** @type {any} */ error) {
    const text = `You are signed out, but the token was not revoked: ${error.message}`;
    if (error.status !== 401) problem = new Error(text);
  }
  tabs.postMessage({ gone });
  signOut();
  leave(problem);
}

/** Whether the address holds a credential. */
const loggingIn = () => address().path[0] === "login" || returnsFromProvider();
const showsInvitation = () => loggingIn() && address().query.has("invite");
const forgetLink = () => loggingIn() && history.replaceState(null, "", location.pathname + "#/");

/** @type {import("./login.js").Done} */
function loggedIn(text, login) {
  forgetLink();
  signIn(text, login);
  return begun(true);
}

/** @param {string} text */
async function tryToken(text) {
  signIn(text);
  await start(true).catch((error) => {
    signOut();
    throw error;
  });
}

/** @param {HTMLElement} form */
function showForm(form) {
  document.title = "Sign in \u2013 nodelink";
  fill(trouble);
  fill(main, form);
  /** @type {HTMLElement | null} */ (form.querySelector("[autofocus]"))?.focus();
}

/** @param {any} [error] */
const showSignIn = (error) => showForm(signInForm(error, loggedIn, tryToken));

/** Uses the credential in the address. */
function logIn() {
  const { query } = address();
  const [invitation, code] = [query.get("invite"), query.get("code")];
  closeView();
  fill(header, h("div", {}, homeLink()));
  if (invitation && !hasToken()) tabs.postMessage({ asks: true });
  if (invitation) return showForm(invitationForm(invitation, loggedIn));
  fill(main, h("h1", { tabindex: "-1" }, "Signing in\u2026"));
  if (returnsFromProvider()) return finishSignOn(loggedIn).catch(showSignIn);
  forgetLink();
  const back = query.get("back");
  if (code && back !== null && document.referrer) return receiveSignIn(code, back);
  return code ? redeemCode(code, loggedIn).catch(showSignIn) : showSignIn();
}

/** Removes the errors of reads that failed while no node responded. */
function recover() {
  if (main.querySelector(":scope > .failure > [data-passing]")) tryAgain();
  else for (const note of main.querySelectorAll("[data-passing]")) note.remove();
}

/** The event stream may stay open while requests fail. Then nothing else would send another. */
async function recheck() {
  if (!document.hidden && hasToken() && main.querySelector("[data-passing]"))
    await ask("GET", "/v1/whoami", { early: true }).then(recover, () => {});
  setTimeout(recheck, RECHECK_MS);
}
setTimeout(recheck, RECHECK_MS);

onTrouble((error, node) => {
  if (!current) return;
  if (!error) recover();
  if (error?.status === 401) leave(error);
  else if (error) fill(trouble, errorNote(error));
  else
    fill(
      trouble,
      node &&
        h(
          "div",
          { class: "note" },
          "The node that served this page is not responding. Now connected to ",
          h("b", {}, new URL(node).host),
          ".",
        ),
    );
});

// ---- views -------------------------------------------------------------------

/** @returns {{path: string[], query: URLSearchParams}} */
function address() {
  const [path, query] = location.hash.replace(/^#\/?/, "").split("?");
  const part = (/** @type {string} */ text) => {
    try {
      return decodeURIComponent(text);
    } catch {
      return text;
    }
  };
  // The views pass their filters to the API, which refuses empty values. An empty search only
  // moves the focus.
  const filters = [...new URLSearchParams(query)].filter(([key, text]) => text || key === "search");
  return { path: path.split("/").map(part), query: new URLSearchParams(filters) };
}

const homeLink = () => h("a", { class: "name", href: "#/" }, "nodelink");

function showHeader() {
  const [first, second] = address().path;
  const at = SECTIONS[first === "new" ? second : first] ?? first;
  const links = VIEWS.filter(([path, name]) => name && (!NEEDS[path] || may(NEEDS[path])));
  fill(
    header,
    h(
      "div",
      {},
      homeLink(),
      hasToken() && [
        h(
          "nav",
          { "aria-label": "Views" },
          links.map(([path, name]) =>
            h(
              "a",
              { href: path ? place(path) : "#/", "aria-current": path === at && "page" },
              name,
            ),
          ),
        ),
        h(
          "div",
          { class: "who" },
          h("span", {}, userName() || "administrator"),
          h("button", { class: "plain", onclick: out }, "Sign out"),
        ),
      ],
    ),
  );
}

const tryAgain = () => (current ? show() : begun());

/** @param {any} error */
function showError(error) {
  const title =
    error.status === 404 ? "Not found" : error.status === 403 ? "Not allowed" : "Request failed";
  fill(
    main,
    h("h1", { tabindex: "-1" }, title),
    h("div", { class: "failure" }, errorNote(error)),
    h("p", {}, h("button", { onclick: tryAgain }, "Try again")),
  );
}

/** @param {string[]} path @param {URLSearchParams} query */
function open(path, query) {
  current?.leave.abort();
  const leaves = new AbortController();
  const every = (/** @type {number} */ ms, /** @type {() => Promise<any>} */ run) => {
    const timer = setInterval(() => document.hidden || run().catch(() => {}), ms);
    leaves.signal.addEventListener("abort", () => clearInterval(timer));
  };
  current = { page: { path, query, signal: leaves.signal, every }, leave: leaves };
  return current;
}

/** @param {Promise<any>} [known]  who is signed in; the view asks for its own meanwhile */
async function show(known) {
  const { path, query } = address();
  if (known) known.then(showHeader, () => {});
  else showHeader();
  if (current?.update && String(current.page.path) === String(path)) {
    const same = current;
    same.page.query = query;
    await same.update?.().catch((error) => {
      if (current !== same) return;
      same.update = undefined; // the view is gone: it is made anew
      showError(error);
    });
    return;
  }
  const mine = open(path, query);
  viewLoads(true);
  const found = VIEWS.find(([name]) => name === path[0]);
  const view = formAt(path) ?? (found && (path[1] ? found[3] : found[2]));
  try {
    if (!view) throw Object.assign(new Error("This page does not exist."), { status: 404 });
    const made = await view(mine.page);
    if (current !== mine) return;
    mine.update = made.update;
    document.title = `${shown(made.title)} \u2013 nodelink`;
    fill(main, made.body);
  } catch (error) {
    if (current !== mine) return;
    if (known) await known; // what went wrong there is told there
    showError(error);
  }
  viewLoads(false);
  const first = main.querySelector("[autofocus]") || main.querySelector("h1");
  /** @type {HTMLElement | null} */ (first)?.focus({ preventScroll: true });
  scrollTo(0, 0);
}

/** An administrator can change the user's roles while this tab is open. */
async function followPermissions() {
  if (!current || !(await permissionsChanged()) || !current) return;
  current.update = undefined; // rebuild the view with the right buttons
  await show();
}

document.getElementById("skip")?.addEventListener("click", () => main.focus());
addEventListener("hashchange", () => {
  if (loggingIn()) logIn();
  else if (current) show();
  else if (hasToken()) begun();
  else showSignIn();
});
addEventListener("hashchange", followPermissions);
addEventListener("focus", followPermissions);
addEventListener("keydown", (e) => {
  const typing = /** @type {HTMLElement} */ (e.target).closest?.("input, textarea, select, dialog");
  if (e.key !== "/" || typing || !current) return;
  e.preventDefault();
  // The overview has no filter, so the key opens that of the hosts.
  if (current.page.path[0] === "") location.hash = "#/agents?search=";
  const box = main.querySelector("[role=search] :is(input, select)");
  /** @type {any} */ (main.querySelector("input[type=search]") ?? box)?.focus();
});
guardClicks();

if (loggingIn()) {
  logIn();
} else if (hasToken()) {
  if (!visitNextNode()) {
    showHeader();
    begun();
  }
} else {
  showHeader();
  tabs.postMessage({ asks: true });
  setTimeout(() => hasToken() || showSignIn(), SHARE_MS);
}
