// A module of the page without a browser: those that know no page can be tried by themselves.

import { readFileSync } from "node:fs";

const PAGE = new URL("../../server/http/page/", import.meta.url);
const made = new Map();

/** What `name`.js exports, with all that it imports. */
export async function load(name) {
  return import(address(name));
}

function address(name) {
  if (!made.has(name)) {
    const text = readFileSync(new URL(name + ".js", PAGE), "utf8");
    const whole = text.replace(
      /from "\.\/([\w-]+)\.js"/g,
      (_, other) => `from "${address(other)}"`,
    );
    made.set(name, "data:text/javascript;base64," + Buffer.from(whole).toString("base64"));
  }
  return made.get(name);
}
