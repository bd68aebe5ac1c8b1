// Changes of tasks and agents, as they happen: one stream of events for all tabs. Browsers open six
// connections to a node, no more. The tab that has the stream tells the others; a hidden one lets
// go of it.

import { events, token } from "./api.js";

const BEAT_MS = 2000;
const CALM_MS = 1000; // views ask again at most so often
const BUSY = 2000; // changes in that time are too many to read: then asking now and then is enough
const REST_MS = 30000;
const EARLY_MAX = 100;

const me = Math.random();
/** @type {Set<(change: {event: string, data: any} | null) => void>} */
const listeners = new Set();
/** @type {BroadcastChannel | null} */
let channel = null;
/** @type {AbortController | null} */
let stream = null;
let heard = 0; // when the tab that has the stream was heard last
let restUntil = 0;

/** The changes since a view began to load, which its first reply may lack. @type {any[] | null} */
let early = null;
/** @param {boolean} loading */
export const viewLoads = (loading) => (early = loading ? [] : null);

/** @param {any} change  null: some were missed */
function tell(change) {
  if (early && early.push(change) > EARLY_MAX) early = [null];
  for (const listener of [...listeners]) listener(change);
}

async function read() {
  const mine = (stream = new AbortController());
  let cursor = "";
  let seen = 0;
  let since = Date.now();
  try {
    for await (const e of events("/v1/events", cursor, mine.signal, () => tell(null))) {
      const change = { event: e.event, data: e.data };
      channel?.postMessage({ from: me, change });
      tell(change);
      if (Date.now() - since > CALM_MS) [seen, since] = [0, Date.now()];
      if (++seen > BUSY) {
        restUntil = Date.now() + REST_MS;
        break;
      }
    }
  } catch {
    if (!mine.signal.aborted) restUntil = Date.now() + REST_MS; // refused, or signed out: views ask now and then
  }
  mine.abort();
  if (stream === mine) stream = null;
}

/** @param {boolean} [other]  there is another tab that has one */
function letGo(other = false) {
  if (stream && !other) channel?.postMessage({ from: me, gone: true });
  stream?.abort();
  stream = null;
}

function beat() {
  if (!channel || document.hidden) return;
  if (stream) channel.postMessage({ from: me });
  else if (Date.now() - heard > 2 * BEAT_MS && Date.now() > restUntil) read();
  if (!stream && Date.now() < restUntil) tell(null);
}

/** Those who are signed in with the same token hear the same. */
export function startLive() {
  stopLive();
  channel = new BroadcastChannel("changes " + token());
  channel.onmessage = ({ data }) => {
    if (data.asks) {
      if (stream) beat();
      return;
    }
    heard = data.gone ? 0 : Date.now();
    if (data.change) tell(data.change);
    if (data.gone) setTimeout(beat, Math.random() * 200);
    else if (stream && data.from < me) letGo(true); // two began at once
  };
  heard = 0;
  channel.postMessage({ asks: true });
  setTimeout(beat, 50 + Math.random() * 100);
}
export function stopLive() {
  letGo();
  channel?.close();
  channel = null;
}

document.addEventListener("visibilitychange", () => {
  if (document.hidden) letGo();
  else {
    tell(null);
    beat();
  }
});
addEventListener("pagehide", () => letGo());
setInterval(beat, BEAT_MS);

/**
 * Calls `refresh` when something has changed that `concerns` it: at once, then at most once a
 * second, never twice at the same time.
 * @param {AbortSignal} signal  until then
 * @param {() => Promise<void>} refresh
 * @param {(change: {event: string, data: any}) => boolean} concerns
 */
export function keepFresh(signal, refresh, concerns = () => true) {
  let busy = false;
  let again = false;
  const run = async () => {
    if (busy || document.hidden) {
      again = busy;
      return;
    }
    busy = true;
    await refresh().catch(() => {});
    setTimeout(() => {
      busy = false;
      if (again && !signal.aborted) run();
      again = false;
    }, CALM_MS);
  };
  const listener = (/** @type {any} */ change) => {
    if (change === null || concerns(change)) run();
  };
  listeners.add(listener);
  if (early?.some((change) => change === null || concerns(change))) run();
  signal.addEventListener("abort", () => listeners.delete(listener));
}

/**
 * Asks and shows, as often as it is called. An answer, or an error, that comes when there was asked
 * again is dropped: what was typed or chosen may be another by now. The overtaken call then ends
 * like the newest one, so that a background refresh cannot hide an error from the user.
 * @template T
 * @param {() => Promise<T>} ask
 * @param {(reply: T) => void} show
 */
export function latest(ask, show) {
  let asked = 0;
  let newest = Promise.resolve();
  const call = async () => {
    const mine = ++asked;
    try {
      const reply = await ask();
      if (mine === asked) show(reply);
    } catch (error) {
      if (mine === asked) throw error;
    }
    if (mine !== asked) await newest;
  };
  return () => (newest = call());
}

/** Lets overlapping calls share the one that is in progress. @param {() => Promise<void>} run */
export function alone(run) {
  /** @type {Promise<void> | null} */
  let running = null;
  return () => (running ??= run().finally(() => (running = null)));
}
