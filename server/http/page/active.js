// The overview's lists of unfinished runs: those that wait for approval, and the others.

import { get } from "./api.js";
import { h, place } from "./dom.js";
import { needsStale, section } from "./failures.js";
import { latest } from "./live.js";
import { RUN_COLUMNS } from "./runs.js";

const RUNS_READ = 1000;

/** @param {AbortSignal} signal @param {() => any} status  the latest /v1/status or /v1/cluster */
export function activeRuns(signal, status) {
  const all = place("runs", { active: true });
  const waiting = section("Waiting for approval", RUN_COLUMNS, all);
  const others = section("Active runs", RUN_COLUMNS, all);
  const path = () => `/v1/runs?active=true&limit=${RUNS_READ}&stale=${needsStale(status())}`;

  /** @param {any[]} settled */
  function show([read]) {
    if ([0, 503].includes(read.reason?.status)) return; // the banner reports these errors
    /** @type {any[]} */
    const runs = read.value?.runs ?? [];
    const asking = runs.filter((r) => r.awaits_approval && !r.held);
    waiting.show({ status: "fulfilled", value: null }, () => asking);
    others.show(read, () => runs.filter((r) => !asking.includes(r)), runs.length === RUNS_READ);
  }
  return {
    node: h("div", {}, waiting.node, others.node),
    refresh: latest(() => Promise.allSettled([get(path(), signal)]), show),
  };
}
