// Keeps an invited user signed in at the address of every node, because a link in a notification
// may lead to any of them. A browser has separate storage for each address, so the tab visits each
// other node once with a single-use code, and that node's page sends it back.

import { SHARED_KEY, TOKEN_KEY, ask, loginKind, otherNodes, postTo, signIn, token } from "./api.js";
import { h } from "./dom.js";

const VISITS_KEY = "visits";
const TRY_AGAIN_MS = 24 * 3600 * 1000; // for a node that did not respond
const NEVER = Number.MAX_SAFE_INTEGER;

/** When to try each node next. @returns {Record<string, number>} */
function nextTries() {
  const { id, nodes } = JSON.parse(localStorage.getItem(SHARED_KEY) ?? "{}");
  return id === token().split("_")[1] ? nodes : {};
}

/** @param {string[]} urls @param {number} ms */
function setNextTry(urls, ms) {
  const nodes = { ...nextTries(), ...Object.fromEntries(urls.map((url) => [url, ms])) };
  localStorage.setItem(SHARED_KEY, JSON.stringify({ id: token().split("_")[1], nodes }));
}

/** Starts the next planned visit. Returns whether the tab is leaving this page. */
export function visitNextNode() {
  /** @type {{url: string, code: string, until: number}[]} */
  const planned = JSON.parse(sessionStorage.getItem(VISITS_KEY) ?? "[]");
  const [next, ...rest] = planned.filter(({ until }) => Date.now() < until);
  if (next && rest.length > 0) sessionStorage.setItem(VISITS_KEY, JSON.stringify(rest));
  else sessionStorage.removeItem(VISITS_KEY);
  if (!next) return false;
  setNextTry([next.url], NEVER);
  // The referrer proves to the other page that a node has sent the tab.
  document.head.append(h("meta", { name: "referrer", content: "origin" }));
  const query = new URLSearchParams({ code: next.code, back: location.hash });
  location.replace(`${next.url}/#/login?${query}`);
  return true;
}

/**
 * Visits the nodes where the user is not signed in yet. Returns whether the tab is leaving.
 * @param {boolean} [fresh]  the user has just signed in
 */
export async function shareSignIn(fresh) {
  if (localStorage.getItem(TOKEN_KEY) !== token()) return false;
  const due = otherNodes().filter((url) => Date.now() >= (nextTries()[url] ?? 0));
  if (due.length === 0) return false;
  setNextTry(due, Date.now() + TRY_AGAIN_MS);
  // A code from the node itself also shows that the browser can open that node's page.
  const visits = await Promise.all(
    due.map(async (url) => {
      const reply = await postTo(url, "/v1/login-codes", undefined, !fresh);
      return reply ? [{ url, code: reply.code, until: Date.now() + reply.valid_ms }] : [];
    }),
  );
  sessionStorage.setItem(VISITS_KEY, JSON.stringify(visits.flat()));
  return visitNextNode();
}

/**
 * The visited page's part. It keeps the token only if a node of the cluster has sent the tab, so
 * that a link from someone else cannot replace the user's own token.
 * @param {string} code @param {string} back  the view to return to
 */
export async function receiveSignIn(code, back) {
  const from = new URL(document.referrer).origin;
  const before = [token(), loginKind()];
  try {
    const reply = await ask("POST", "/v1/login/code", { body: { code }, early: true });
    signIn(reply.token);
    const { nodes } = await ask("GET", "/v1/cluster", { early: true });
    const urls = nodes.map((/** @type {any} */ n) => n.http_url);
    if (!urls.includes(from)) throw new Error("no node has sent this tab");
    signIn(reply.token, "invitation");
    setNextTry(urls, NEVER);
  } catch {
    signIn(before[0], before[1]); // the user is still signed in at the first node
  }
  location.replace(`${from}/#${back.replace(/^#/, "")}`);
}
