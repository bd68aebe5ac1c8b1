// The API of the nodes. The token is in this tab's sessionStorage, and is sent only in a header.
// An invitation cannot be repeated, so its token is in localStorage too.
// When a node doesn't answer, the next one is asked.

import { isNodeUrl, learnTime } from "./dom.js";

/** An answer that says no. */
export class Refusal extends Error {
  /** @param {number} status @param {{message: string, hint?: string, nodes?: string[]}} error */
  constructor(status, error) {
    super(error.message);
    this.status = status;
    this.passing = false; // it concerns only a read, and ends when a node responds again
    this.nodes = status === 0 ? error.nodes : undefined; // addresses that the hint refers to
    this.hint =
      status === 401 ? "check that you copied the whole token, or use another" : error.hint || "";
  }
}

const SILENCE_MS = 10000; // then another node is asked
const QUORUM_CHECK_MS = 3000;
const EACH_MS = 2000; // where all are asked nobody waits longer for one
const EVENTS_SILENCE_MS = 25000; // a comment comes every 10 s
const RECOVERY_MS = 1000;
const VISIT_MS = 3000;
const PROBE_AGAIN_MS = 30000;
const RETURN_CHECK_MS = 5000;
const OUTCOME_UNKNOWN = " It is unknown whether the request was carried out.";

/** The path below which a proxy publishes this page, or "". */
export const BASE = location.pathname.replace(/\/+$/, "");
// Other clusters may be published at the same origin, so the storage keys include the path.
export const TOKEN_KEY = BASE + "token";
export const SHARED_KEY = BASE + "shared"; // see share.js
const LOGIN_KEY = BASE + "login";

/** What has to be known before any other reply is shown. @type {Promise<any>} */
let first = Promise.resolve();
/** A view may ask while these come: it gets its replies after them. @param {Promise<any>} replies */
export const afterThese = (replies) => (first = replies);

/** @type {(error: Refusal | null, node: string) => void} */
let tellTrouble = () => {};
/** @type {Refusal | null} */
let trouble = null;
/**
 * No node answers, or none takes the token any more (null: it is over); or another node than the
 * first is asked from now on.
 * @param {(error: Refusal | null, node: string) => void} tell
 */
export const onTrouble = (tell) => (tellTrouble = tell);

let troubleNode = ""; // the node that was last reported with it
let returnCheck = 0; // a timer, while the node that served this page does not work

/** @param {Refusal | null} error @param {string} [from]  the node that responded */
function noteTrouble(error, from = troubleNode) {
  if (!returnCheck) from = "";
  if (error?.message === trouble?.message && from === troubleNode && error?.status !== 401) return;
  [trouble, troubleNode] = [error, from];
  tellTrouble(trouble, from);
}

const kept = sessionStorage.getItem(TOKEN_KEY) ? null : localStorage.getItem(TOKEN_KEY);
const session = {
  token: kept || sessionStorage.getItem(TOKEN_KEY) || "",
  login: kept ? "invitation" : sessionStorage.getItem(LOGIN_KEY) || "",
};
/** Where the nodes are; the first is the one that gave this page. @type {string[]} */
let nodes = [""];
let at = 0;
/** Whether this page has the address of a node. If not, the other nodes reject its requests. */
let atNodeAddress = false;
/** The nodes that have responded to this page at least once. @type {Set<string>} */
const reached = new Set();
/** @type {Map<string, {ms: number, done: Promise<any>}>} */
const probes = new Map();
/** The page's security policy allows only the nodes that were known when it loaded. */
const outsidePolicy = new Set();
addEventListener("securitypolicyviolation", ({ blockedURI }) =>
  outsidePolicy.add(blockedURI.split("/", 3).join("/")),
);
/** @param {string} url  of a node */
export const needsReload = (url) => outsidePolicy.has(url);

export const hasToken = () => session.token !== "";
export const token = () => session.token;
/** The node that is asked now; "": the one that gave the page. */
const node = () => nodes[at];
/** The URL of a path of the API. @param {string} path @param {string} [from]  the node */
export const urlOf = (path, from = node()) => (from || location.origin + BASE) + path;
/** The addresses of the other nodes, if this page has the address of a node. */
export const otherNodes = () => (atNodeAddress ? nodes.slice(1) : []);

/** How this browser created its token: "invitation" or "sso". "": it was created elsewhere. */
export const loginKind = () => session.login;

/** @param {string} text @param {string} [login]  see loginKind */
export function signIn(text, login = "") {
  Object.assign(session, { token: text, login });
  sessionStorage.setItem(TOKEN_KEY, text);
  sessionStorage.setItem(LOGIN_KEY, login);
  if (login === "invitation") localStorage.setItem(TOKEN_KEY, text);
}
export function signOut() {
  if (localStorage.getItem(TOKEN_KEY) === session.token)
    [TOKEN_KEY, SHARED_KEY].forEach((key) => localStorage.removeItem(key));
  Object.assign(session, { token: "", login: "" });
  sessionStorage.removeItem(TOKEN_KEY);
  sessionStorage.removeItem(LOGIN_KEY);
}

/** Addresses that the cluster tells of its nodes. @param {string[]} urls */
export function learnNodes(urls) {
  const current = node();
  nodes = ["", ...urls.filter((url) => url !== location.origin && isNodeUrl(url))];
  at = Math.max(0, nodes.indexOf(current));
  atNodeAddress ||= urls.includes(location.origin);
}

/** @param {string} url */
const probe = (url) => send("/healthz", {}, SILENCE_MS, url).catch(() => {});

/** Finds out early which nodes this browser can reach, to explain a later failure correctly. */
export function probeNodes() {
  if (atNodeAddress) nodes.slice(1).forEach(probe);
}

/** @param {string} url */
function probeIfDue(url) {
  if (!reached.has(url) && !(Date.now() - (probes.get(url)?.ms ?? 0) < PROBE_AGAIN_MS))
    probes.set(url, { ms: Date.now(), done: probe(url) });
  return probes.get(url)?.done;
}

/** Those of these working nodes that this browser cannot connect to. @param {string[]} urls */
export async function blockedNodes(urls) {
  const doubtful = urls.filter((url) => atNodeAddress && nodes.indexOf(url) > 0);
  await Promise.all(doubtful.map(probeIfDue));
  return doubtful.filter((url) => !reached.has(url));
}

/** Browsers do not tell a page why a connection failed, so this names the usual cause. */
export const BLOCKED =
  location.protocol === "https:"
    ? {
        cause: "The likely cause is that the browser does not trust the cluster's CA.",
        hint: "import the cluster's ca.pem into the browser, or accept the certificate warning at",
      }
    : {
        cause: "The likely cause is a firewall or a missing route.",
        hint: "check that you can open",
      };

/** Behind a proxy, a firewall may hide the nodes, so only those that have responded are used. */
const usable = () => nodes.filter((url) => url === "" || atNodeAddress || reached.has(url));

async function checkReturn() {
  if (!(await send("/readyz", {}, EACH_MS, "").catch(() => null))?.ok) return;
  clearInterval(returnCheck);
  returnCheck = 0;
  noteTrouble(trouble);
}

/** On to the next node, unless another request has moved on already. @param {string} from */
function leave(from) {
  if (from === "") returnCheck ||= setInterval(checkReturn, RETURN_CHECK_MS);
  if (!atNodeAddress) nodes.slice(1).forEach(probeIfDue);
  const list = usable();
  if (from === node()) at = nodes.indexOf(list[(list.indexOf(from) + 1) % list.length]);
}

/** @param {Response} reply @param {boolean} [writes] */
async function refusal(reply, writes = false) {
  const error = (await reply.json().catch(() => null))?.error;
  // No other node could read that output either, so this is no reason to fail over.
  if (error?.message?.includes("agent is not connected, so its output"))
    return new Refusal(409, { message: "The host is not connected, so its output cannot be read" });
  if (error?.message) return new Refusal(reply.status, error);
  if (![502, 503, 504].includes(reply.status))
    return new Refusal(reply.status, { message: `the server returned HTTP ${reply.status}` });
  // The proxy may choose another node for the next request.
  const message = `the proxy got no response from a node (HTTP ${reply.status})`;
  return new Refusal(503, { message: message + (writes ? "." + OUTCOME_UNKNOWN : "") });
}

/** The open event streams. @type {Set<{from: string, heard: number, stop: AbortController}>} */
const streams = new Set();

/**
 * @param {string} path @param {RequestInit} options
 * @param {number} silence  ms until it is given up @param {string} from  the node
 */
async function send(path, options, silence, from) {
  const late = new AbortController();
  const sent = Date.now();
  const timer = setTimeout(() => {
    late.abort(new Error("no answer"));
    // A frozen node keeps its connections open. Its streams need not wait for their own timeout.
    for (const one of silence === SILENCE_MS ? streams : [])
      if (one.from === from && one.heard < sent) one.stop.abort();
  }, silence);
  const signals = options.signal ? [options.signal, late.signal] : [late.signal];
  const headers = { Authorization: `Bearer ${session.token}`, ...options.headers };
  try {
    const reply = await fetch(urlOf(path, from), {
      ...options,
      headers,
      signal: AbortSignal.any(signals),
      cache: "no-store",
      credentials: "same-origin",
      redirect: "error",
    });
    reached.add(from);
    return reply;
  } finally {
    clearTimeout(timer);
  }
}

/**
 * As `send`. A node without a quorum holds a request while it waits for a leader, which looks like
 * a node that is down. So if the response is late, this asks the node whether it has a quorum.
 * @param {string} path @param {RequestInit} options @param {string} from @param {boolean} writes
 */
async function sendWithQuorum(path, options, from, writes) {
  const stop = new AbortController();
  let waiting = true;
  const check = async () => {
    const view = await (await send("/v1/cluster", {}, EACH_MS, from)).json();
    if (!waiting || view.quorum !== false) return;
    stop.abort(
      new Refusal(503, {
        message: `${view.node} has no quorum.` + (writes ? OUTCOME_UNKNOWN : ""),
        hint: "open the overview to see which nodes are down",
      }),
    );
  };
  const local = /^\/v1\/(status|cluster)\b|stale=true/.test(path); // these need no quorum
  const timer = local ? 0 : setInterval(() => check().catch(() => {}), QUORUM_CHECK_MS);
  const signal = AbortSignal.any(options.signal ? [options.signal, stop.signal] : [stop.signal]);
  try {
    return await send(path, { ...options, signal }, SILENCE_MS, from);
  } finally {
    waiting = false;
    clearInterval(timer);
  }
}

/**
 * A request, to each node in turn until one answers. So what it asks for must be the same when it
 * comes twice: tasks and runs have an id from here.
 * @param {string} method @param {string} path
 * @param {{body?: any, signal?: AbortSignal, early?: boolean, once?: boolean,
 *   text?: boolean, raw?: boolean}} [more]
 *   early: see afterThese. once: the request is not safe to repeat. text: the reply is not JSON.
 *   raw: returns the Response
 */
export async function ask(method, path, { body, signal, early, once, text, raw } = {}) {
  const options = { method, signal, body: body && JSON.stringify(body) };
  const writes = method !== "GET" && !path.includes("dry-run=true");
  /** @type {any} */
  let last = null;
  for (let tries = 0; tries < Math.max(2, nodes.length); tries++) {
    const from = node();
    try {
      const reply = await sendWithQuorum(path, options, from, writes);
      if (reply.ok) {
        if (from === "") learnTime(reply.headers.get("Date"));
        noteTrouble(null, from);
        if (raw) return reply;
        const [said] = await Promise.all([text ? reply.text() : reply.json(), early || first]);
        return said;
      }
      last = await refusal(reply, writes);
      if (reply.status === 401) noteTrouble(last);
      if (reply.status !== 503) throw last;
    } catch (error) {
      if (signal?.aborted || (error instanceof Refusal && error.status !== 503)) throw error;
      last = error instanceof Refusal ? error : (last ?? unreached(writes));
    }
    leave(from);
    if (once) throw last;
  }
  last.passing = !writes;
  noteTrouble(last);
  throw last;
}

/**
 * Sends one request to this node, without failover. Returns the response, or null if it failed.
 * @param {string} from @param {string} path @param {any} [body] @param {boolean} [hurry]
 */
export const postTo = (from, path, body, hurry) =>
  send(path, { method: "POST", body }, hurry ? EACH_MS : SILENCE_MS, from)
    .then((reply) => (reply.ok ? reply.json() : null))
    .catch(() => null);

/** The error for a request that no node responded to. @param {boolean} [writes] */
function unreached(writes = false) {
  const others = nodes.slice(1);
  const never = others.filter((url) => !reached.has(url) && !needsReload(url));
  const outcome = writes ? OUTCOME_UNKNOWN : "";
  const silent = `${location.host}, which served this page, is not responding`;
  if (never.length === 0)
    return new Refusal(0, {
      message: "No node is responding to this page." + outcome,
      // The nodes reject requests from the page of a removed node, which looks like no response.
      hint:
        "check the network and that nodelinkd is running; this page reconnects automatically" +
        (others.length > 0 ? ". If nodes were added or removed, open another node:" : ""),
      nodes: others,
    });
  if (!atNodeAddress)
    return new Refusal(0, {
      message: `${silent}. The page cannot switch to another node from this address.${outcome}`,
      hint: "wait for it to return, or open a node directly:",
      nodes: never,
    });
  return new Refusal(0, {
    message:
      `${silent}, and this browser has never been able to connect to ` +
      `${never.map((url) => new URL(url).host).join(" or ")}. ${BLOCKED.cause} ` +
      `The cluster itself may be working.${outcome}`,
    hint: BLOCKED.hint,
    nodes: never,
  });
}

/** @param {string} path @param {AbortSignal} [signal] */
export const get = (path, signal) => ask("GET", path, { signal });

/**
 * What each node says for itself. `failed`: so many did not answer.
 * @param {string} path @param {AbortSignal} signal
 */
export async function getFromAll(path, signal) {
  const all = await Promise.allSettled(
    usable().map(async (from) => {
      const reply = await send(path, { signal }, EACH_MS, from);
      if (!reply.ok) throw await refusal(reply);
      return reply.json();
    }),
  );
  const replies = all.flatMap((r) => (r.status === "fulfilled" ? [r.value] : []));
  const refused = all.find((r) => r.status === "rejected" && r.reason instanceof Refusal);
  if (replies.length === 0) throw refused ? /** @type {any} */ (refused).reason : unreached();
  return { replies, failed: all.length - replies.length };
}

/** An id for something new. @param {string} prefix */
export function newId(prefix) {
  const random = crypto.getRandomValues(new Uint8Array(8));
  return prefix + "-" + [...random].map((b) => b.toString(16).padStart(2, "0")).join("");
}

// ---- events ------------------------------------------------------------------

/** @param {string} block */
function parseEvent(block) {
  // A node that can't serve a stream ends it with a comment that gives the reason.
  const failure = /^: failed: ([^;\n]*)/.exec(block)?.[1] ?? "";
  const event = { event: "", id: "", data: "", failure };
  for (const line of block.split("\n")) {
    // Not with a dot: U+2028 in what a command said is no end of a line here.
    const [, name, value] = /^(\w+): ?([^]*)$/.exec(line) || [];
    if (name === "event" || name === "id" || name === "data") event[name] += value;
  }
  return event;
}

/** @param {Response} reply @param {{heard: number, stop: AbortController}} stream */
async function* eventsOf(reply, stream) {
  const reader = /** @type {ReadableStream<Uint8Array>} */ (reply.body).getReader();
  const decoder = new TextDecoder();
  let text = "";
  for (;;) {
    const timer = setTimeout(() => stream.stop.abort(), EVENTS_SILENCE_MS);
    const { done, value } = await reader.read().finally(() => clearTimeout(timer));
    if (done) return;
    stream.heard = Date.now();
    text += decoder.decode(value, { stream: true });
    const blocks = text.split("\n\n");
    text = /** @type {string} */ (blocks.pop());
    for (const block of blocks) yield parseEvent(block);
  }
}

/**
 * Until the tab is looked at, or `signal`, or so many ms have gone by.
 * @param {AbortSignal} signal @param {number} [most]  0: any number
 */
const looked = (signal, most = 0) =>
  new Promise((/** @type {(value?: any) => void} */ resolve) => {
    const end = () => {
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", look);
      resolve();
    };
    const timer = most && setTimeout(end, most);
    const look = () => {
      if (!document.hidden || signal.aborted) end();
    };
    document.addEventListener("visibilitychange", look);
    signal.addEventListener("abort", look, { once: true });
    look();
  });

/** The error for a stream that a node can't serve. @param {string} why @param {string} from */
function unserved(why, from) {
  const others = nodes.filter((url) => url !== "" && url !== from);
  return new Refusal(0, {
    message: `Live updates are interrupted: ${why}.`,
    hint: "wait while this page retries" + (others.length > 0 ? ", or open another node:" : ""),
    nodes: others,
  });
}

/** Returns the cause if a later attempt or another node may succeed. @param {Refusal} error */
function passingFailure(error) {
  if (error.status !== 503 && error.status !== 429) throw error;
  return error.message.replace(/^failed: |;.*/g, "");
}

/**
 * Server-sent events until the stream's end; behind a break they go on at the same place, on
 * another node if need be. A hidden tab has no connection: browsers open six to a node, no more.
 * @param {string} path @param {string} cursor  "": from now, or the begin
 * @param {AbortSignal} signal
 * @param {(live: boolean, from: string, problem?: Refusal) => void} told  whether they come now,
 *   which node's, and why that node can't serve them
 * @param {number} [visits]  a hidden tab has them for a moment every so many ms: somebody is there
 */
export async function* events(path, cursor, signal, told, visits = 0) {
  let failures = 0; // connections in a row that got no response
  /** @type {Refusal | undefined} */
  let problem;
  for (let pause = 0; !signal.aborted; pause = Math.min(5000, pause * 2 + 100)) {
    await looked(signal, visits);
    const from = node();
    const stop = new AbortController();
    const stream = { from, heard: Date.now(), stop };
    streams.add(stream);
    let [failure, recovery, refused] = ["", 0, false];
    const hide = () => document.hidden && stop.abort();
    const visit = document.hidden ? setTimeout(hide, VISIT_MS) : 0;
    document.addEventListener("visibilitychange", hide);
    const both = AbortSignal.any([signal, stop.signal]);
    try {
      const query = cursor && (path.includes("?") ? "&" : "?") + "cursor=" + cursor;
      failures++;
      const reply = await send(path + query, { signal: both }, SILENCE_MS, from);
      failures = 0;
      if (reply.ok && (!trouble || trouble.status === 0)) noteTrouble(null, from);
      if (reply.status === 204) return;
      if (!reply.ok) failure = passingFailure(await refusal(reply));
      told(reply.ok, from, problem);
      if (reply.ok) {
        // The same problem would end this stream at once, so it stays displayed for a moment.
        const recovered = () => {
          problem = undefined;
          told(true, from);
        };
        if (problem) recovery = setTimeout(recovered, RECOVERY_MS);
        for await (const event of eventsOf(reply, stream)) {
          failure = event.failure;
          if (!problem) pause = 0;
          cursor = event.id || cursor;
          refused = event.event === "refused"; // the next request gets the precise error
          if (refused) break;
          if (event.data) yield { ...event, data: JSON.parse(event.data) };
          if (event.event === "end") return;
        }
      }
    } catch (error) {
      if (signal.aborted || error instanceof Refusal) throw error;
    } finally {
      streams.delete(stream);
      clearTimeout(visit);
      clearTimeout(recovery);
      document.removeEventListener("visibilitychange", hide);
      stop.abort();
    }
    if (document.hidden) {
      failures = 0;
      told(false, from);
      continue;
    }
    if (failure) problem = unserved(failure, from);
    told(false, from, problem);
    if (failures > nodes.length) noteTrouble(unreached());
    if (!refused) leave(from);
    await new Promise((resolve) => setTimeout(resolve, pause));
  }
}
