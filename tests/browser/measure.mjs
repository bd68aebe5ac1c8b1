// How soon the page shows something with 10,000 agents, and what 200 open streams of events cost
// the node: with_cluster.py node measure.mjs [AGENTS [STREAMS]]; without agents: only the latter

import { request } from "node:https";
import { browser, cluster, nl, tab } from "./browser.mjs";

const [agents, streams] = [process.argv[2] ?? 10000, process.argv[3] ?? 200].map(Number);
const LOADS = 21;
const TASKS = 2000; // each makes several events
const headers = { Authorization: `Bearer ${cluster.token}` };
const ask = async (path) => (await fetch(cluster.nodes.n1 + path, { headers })).json();
const rss = async () => ((await ask("/v1/cluster")).rss_bytes / 2 ** 20).toFixed(1);

async function until(condition) {
  while (!(await condition())) await new Promise((resolve) => setTimeout(resolve, 200));
}

/** ms from the begin of the navigation to the first row of a table that has some. */
async function firstRow(hash) {
  const page = await tab(hash);
  await page.locator("tbody tr").first().waitFor();
  const ms = await page.evaluate(() => performance.getEntriesByName("first-row")[0].startTime);
  await page.context().close();
  return ms;
}

// They go away again, but the cluster knows them.
if (agents > 0) nl(["bench", "agents", "--agents", agents, "--hold", 1], { any: true });
console.log(`${(await ask("/v1/cluster")).agents.total} agents`);
for (const hash of agents > 0 ? ["#/", "#/agents", "#/agents?search=agent-9"] : []) {
  const times = [];
  for (let i = 0; i < LOADS; i++) times.push(await firstRow(hash));
  times.sort((a, b) => a - b);
  const [least, median, most] = [0, LOADS >> 1, LOADS - 1].map((i) => times[i].toFixed(0));
  console.log(`${hash}: first row after ${median} ms (${least} to ${most})`);
}

console.log(`n1 has ${await rss()} MiB`);
let open = 0,
  bytes = 0;
const all = Array.from({ length: streams }, () =>
  request(cluster.nodes.n1 + "/v1/events", { headers }, (reply) => {
    open++;
    reply.on("data", (data) => (bytes += data.length));
  })
    .on("error", () => {})
    .end(),
);
await until(() => open === streams);
console.log(`with ${streams} streams: ${await rss()} MiB`);
for (let round = 1; round <= 4; round++) {
  nl(["bench", "task", "--count", TASKS, "--clients", 8], { any: true });
  console.log(`after ${round * TASKS} tasks: ${await rss()} MiB, ${bytes >> 20} MiB were sent`);
}
for (const one of all) one.destroy();
await browser.close();
