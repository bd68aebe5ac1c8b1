// Saves a picture of the web UI's overview page. scripts/screenshot prepares the cluster.

import { browser, tab } from "./browser.mjs";

const page = await tab("#/", { viewport: { width: 1200, height: 545 }, colorScheme: "light" });
await page.getByRole("table", { name: "Unhealthy schedules" }).waitFor();
await page.getByText("Healthy", { exact: true }).waitFor();
await page.screenshot({ path: process.argv[2], fullPage: true });
await browser.close();
if (page.problems.length > 0) throw new Error(page.problems.join("\n"));
