// The problems that /v1/status reports, with links. The node decides the cluster's health with the
// same code as `nodelink status`; nothing here judges it.

import { BLOCKED, needsReload } from "./api.js";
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
      `${count(away, "host")} can't be reached. `,
      h("a", { href: place("agents", { state: ["unreachable", "lost"] }) }, "View hosts"),
    ],
    tasks.unknown > 0 && [
      "warn",
      `The outcome of ${count(tasks.unknown, "task")} is unknown until the hosts reconnect. `,
      h("a", { href: place("tasks", { state: "unknown" }) }, "View tasks"),
    ],
  ].filter(Boolean);
}

/** @param {any[]} nodes @param {any[]} why */
const blockedNote = (nodes, why) =>
  nodes.length > 0 &&
  h(
    "div",
    { class: "note" },
    `This browser cannot connect to ${nodes.map((n) => n.name).join(" or ")}, so this page cannot `,
    `switch to ${nodes.length > 1 ? "them" : "it"} if its node stops. `,
    why,
  );

/** @param {any[]} nodes  that work, but that this browser cannot connect to */
export function blockedNotes(nodes) {
  const added = nodes.filter((n) => needsReload(n.http_url));
  const rest = nodes.filter((n) => !added.includes(n));
  const links = nodeLinks(rest.map((n) => n.http_url));
  return [
    blockedNote(added, ["The nodes changed after this page was loaded. Next: reload the page."]),
    blockedNote(rest, [`${BLOCKED.cause} Next: ${BLOCKED.hint} `, links]),
  ];
}
