// Fetches the views of views.js when the first of them opens, so that the page itself stays small.

import { ask } from "./api.js";
import { h } from "./dom.js";

const TRIES = 3; // during an upgrade, a proxy may choose a node of another version

/** @type {any} */
let shared = null;
/** @type {any} */
let views = null;

/** Called by the code that ../embed-text adds. @param {any} modules  those that views.js needs */
export const share = (modules) => (shared = modules);

/** The browser runs the script only if its hash is in the page's policy. @param {string} path */
export async function loadScript(path) {
  const text = await ask("GET", path, { text: true }).catch((error) => {
    if (error.status !== 404) throw error;
    return ""; // an older node
  });
  document.head.append(Object.assign(h("script"), { text }));
}

/** @param {string} name  of a view in views.js @returns {import("./main.js").View} */
export const lazy = (name) => async (page) => {
  for (let i = 0; !views && i < TRIES; i++) {
    await loadScript("/views.js");
    views ??= /** @type {any} */ (globalThis).makeViews?.(shared).VIEWS;
  }
  if (!views)
    throw { message: "the node has another version of the web UI", hint: "reload this page" };
  return views[name](page);
};
