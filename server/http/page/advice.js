// The problems that /v1/status reports, with links. The node decides the cluster's health with the
// same code as `nodelink status`; nothing here judges it.

import { BLOCKED } from "./api.js";
import { count, h, nodeLinks, place } from "./dom.js";
import { holdText } from "./hold.js";

/** Pairs of a look and a text with links. @param {any} status @returns {any[][]} */
export function advice({ health, warnings, agents, tasks, held }) {
  const away = agents.unreachable + agents.lost;
  const look = health === "no-quorum" ? "bad" : "warn";
  return [
    ...warnings.map((/** @type {string} */ text) => [look, text]),
    held > 0 && ["warn", ...holdText(count(held, "item is", "items are"))],
    away > 0 && [
      "warn",
      `${count(away, "agent")} can't be reached. `,
      h("a", { href: place("agents", { state: ["unreachable", "lost"] }) }, "View agents"),
    ],
    tasks.unknown > 0 && [
      "warn",
      `The outcome of ${count(tasks.unknown, "task")} is unknown until the agents reconnect. `,
      h("a", { href: place("tasks", { state: "unknown" }) }, "View tasks"),
    ],
  ].filter(Boolean);
}

/** @param {any[]} nodes  that work, but that this browser cannot connect to */
export const blockedNote = (nodes) =>
  h(
    "div",
    { class: "note" },
    `This browser cannot connect to ${nodes.map((n) => n.name).join(" or ")}, so this page cannot `,
    `switch to ${nodes.length > 1 ? "them" : "it"} if its node stops. ${BLOCKED.cause} `,
    `Next: ${BLOCKED.hint} `,
    nodeLinks(nodes.map((n) => n.http_url)),
  );
