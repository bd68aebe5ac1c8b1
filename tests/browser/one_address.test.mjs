// The web UI behind a round-robin proxy below a path, and an invited user without a proxy.

import assert from "node:assert/strict";
import { createServer } from "node:http";
import { request } from "node:https";
import { after, test } from "node:test";
import { browser, cluster, local, nl, tab } from "./browser.mjs";

after(() => browser.close());

const button = (page, name) => page.getByRole("button", { name });
const heading = (page, name) => page.getByRole("heading", { name, exact: true });
const URLS = Object.values(cluster.nodes);

/** Serves the nodes in turn below /nl. It answers 502 once to each path in `faults`. */
async function proxy(faults) {
  const replies = [];
  let turn = 0;
  const server = createServer((from, to) => {
    const fault = faults.findIndex((pattern) => pattern.test(from.url));
    if (!from.url.startsWith("/nl/")) return to.writeHead(404).end("Elsewhere");
    if (fault >= 0) return faults.splice(fault, 1) && to.writeHead(502).end("Bad Gateway");
    const { method, headers } = from;
    const options = { method, headers, servername: "nodelink", agent: false };
    const up = request(URLS[turn++ % URLS.length] + from.url.slice(3), options, (reply) => {
      replies.push([from.url, reply.statusCode]);
      to.writeHead(reply.statusCode, reply.headers).flushHeaders();
      reply.on("error", () => to.destroy()).pipe(to);
    });
    up.on("error", () => to.destroy());
    to.on("close", () => up.destroy());
    from.pipe(up);
  });
  await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
  after(() => server.close().closeAllConnections());
  return { url: `http://127.0.0.1:${server.address().port}/nl`, replies };
}

test("sign-in, a terminal and the audit log through a proxy", async () => {
  const faults = [/\/events\?writer=/, /\/input\?/, /\/v1\/audit/];
  const { url, replies } = await proxy(faults);
  const context = await browser.newContext();
  for (const node of URLS) await context.route(node + "/**", () => {}); // a firewall drops them
  const page = await tab(new URL(nl(["ui", "--print"])).hash, { url, token: "", context });
  await heading(page, "Nodes").waitFor();

  await page.goto(`${url}/#/agents/a1`);
  await button(page, "Open a terminal").click();
  await page.getByRole("status").getByText("live", { exact: true }).waitFor();
  await page.locator(".screen textarea").pressSequentially("echo $((6 * 7))x");
  await page.keyboard.press("Enter");
  await page.getByRole("region", { name: "Screen" }).getByText("42x").waitFor();
  await page.keyboard.type("exit\n"); // Ctrl+D would be lost before the next prompt
  await page.getByRole("status").getByText("ended").waitFor();
  const inputs = replies.filter(([path]) => path.includes("/input?")).map(([, status]) => status);
  assert.ok(inputs.includes(200) && !inputs.includes(404), String(inputs));

  await page.getByRole("link", { name: "Audit log" }).click();
  await page.getByText("Used a sign-in link").first().waitFor();
  assert.ok(replies.some(([path, status]) => /audit.*merge=true/.test(path) && status === 200));
  assert.deepEqual(faults, []);
  assert.deepEqual(await page.evaluate(() => Object.keys(sessionStorage).sort()), [
    "/nllogin",
    "/nltoken",
  ]);
  await context.close();
});

test("a link from elsewhere cannot store a token", async () => {
  const code = nl(["ui", "--print"]).split("code=")[1];
  const { url } = await proxy([]);
  const page = await (await browser.newContext()).newPage();
  const link = `${URLS[1]}/#/login?code=${code}&back=%23/runs`;
  await page.goto(link, { referer: url, waitUntil: "commit" });
  await page.getByText("Elsewhere").waitFor();
  const again = await tab("", { url: URLS[1], token: "", context: page.context() });
  await heading(again, "Sign in").waitFor();
  assert.equal(await again.evaluate(() => localStorage.length), 0);
  await page.context().close();
});

test("an invited user stays signed in when the node of the invitation fails", async () => {
  const link = new URL(nl(["user", "invite", "ann", "--role", "viewer", "--web"]));
  const home = Object.keys(cluster.nodes).find((name) => cluster.nodes[name] === link.origin);
  const context = await browser.newContext();
  const page = await tab(link.hash, { url: link.origin, token: "", context });
  const seen = [];
  page.on("framenavigated", (frame) => seen.push(frame.url()));
  await button(page, "Accept the invitation").click();
  await heading(page, "Nodes").waitFor();
  assert.equal(page.url(), `${link.origin}/#/`);
  const secret = (await page.evaluate(() => localStorage.getItem("token"))).split("_")[2];
  assert.ok(!seen.some((url) => url.includes(secret)));
  assert.deepEqual(page.problems, []);
  await page.close();

  local("kill", home);
  for (const url of URLS.filter((url) => url !== link.origin)) {
    const other = await tab("#/", { url, token: "", context });
    await other.locator(".who").getByText("ann").waitFor();
    assert.equal(other.url(), `${url}/#/`);
    await other.close();
  }
  local("start", home);
  nl(["status", "--wait", "healthy"]);
  await context.close();
});
