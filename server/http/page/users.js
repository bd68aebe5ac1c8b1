// #/users : who can sign in. #/new/user : an invitation.

import { ask, get } from "./api.js";
import { confirmed, h, place, when } from "./dom.js";
import { remarks } from "./edit.js";
import {
  CHECK,
  TEXT,
  actionForm,
  copyBox,
  folded,
  formView,
  inputFor,
  labelled,
  requireAdmin,
  valueOf,
} from "./form.js";
import { HOURS, showOnce } from "./host_forms.js";
import { pager } from "./search.js";
import { table } from "./table.js";

const PAGE = 200;

/** @type {import("./main.js").View} */
export async function users(page) {
  requireAdmin("see the users");
  const paging = new URLSearchParams({ limit: String(PAGE), page: page.query.get("page") ?? "" });
  const reply = await get("/v1/users?" + paging, page.signal);
  const rows = table(
    "Users",
    [
      { name: "User", sorted: "ascending", of: (u) => [u.name, u.sso && " (single sign-on)"] },
      { name: "Roles", of: (u) => u.roles.join(", ") },
      {
        name: "Activity",
        of: (u) => h("a", { href: place("activity", { user: u.name }) }, "Audit log"),
      },
    ],
    () => "No users yet.",
    (u) => u.name,
  );
  rows.show(reply.users);
  const more = h("div", { class: "more" }, pager(page, reply.next_page, "First", "Next"));
  const add = h("a", { class: "button main", href: place("new", "user") }, "Invite a colleague");
  return formView("Users", [rows.node, more], add);
}

/** @param {any} role */
function roleText({ name, verbs, jobs, argv, labels }) {
  const hosts = Object.entries(labels ?? {}).map((pair) => pair.join("="));
  const limits = [
    jobs?.length > 0 && `only the jobs ${jobs.join(", ")}`,
    argv?.length > 0 && `only the command ${argv.join(" ")}`,
    hosts.length > 0 && `only on ${hosts.join(", ")}`,
  ];
  return `${name}: ${[verbs.join(", "), ...limits].filter(Boolean).join("; ")}`;
}

/**
 * Asks before an existing user is invited. Returns null if declined, or else a function that
 * changes the user's roles, unless someone else has changed them first.
 * @param {any} user @param {string[]} roles  the chosen ones @param {AbortSignal} signal
 */
async function confirmExisting(user, roles, signal) {
  const url = `/v1/users/${encodeURIComponent(user.name)}?if-revision=${user.revision}`;
  const changes = roles.length > 0 && String(roles.toSorted()) !== String(user.roles.toSorted());
  const change = `The user's roles change at once, from ${user.roles.join(", ")} to `;
  const text = [
    h("p", {}, `Whoever opens the link signs in as the existing user ${user.name}.`),
    changes && [
      h("div", { class: "note warn" }, change, roles.join(", "), "."),
      remarks(await ask("PUT", `${url}&dry-run=true`, { body: { roles } }), {}),
    ],
  ];
  if (!(await confirmed(signal, `Invite ${user.name} again?`, text, "Invite"))) return null;
  return async () => changes && ask("PUT", url, { body: { roles } });
}

/** @type {import("./main.js").View} */
export async function invite({ signal }) {
  requireAdmin("invite users");
  /** @type {any[]} */
  const all = (await get("/v1/roles", signal)).roles;
  const name = inputFor(TEXT, null, { required: true, autofocus: true });
  const boxes = all.map(() => inputFor(CHECK));
  const [valid, stays] = [inputFor(HOURS), inputFor(HOURS)];

  async function create() {
    const user = name.value.trim();
    const roles = all.filter((_, i) => boxes[i].checked).map((role) => role.name);
    const known = await get(`/v1/users/${encodeURIComponent(user)}`, signal).catch((error) => {
      if (error.status !== 404) throw error;
    });
    if (!known && roles.length === 0) throw { message: `Choose a role for the new user ${user}` };
    const changeRoles = known && (await confirmExisting(known, roles, signal));
    if (known && !changeRoles) return;
    const body = {
      user,
      roles: known ? [] : roles,
      valid_ms: valueOf(valid, HOURS),
      token_valid_ms: valueOf(stays, HOURS),
    };
    const reply = await ask("POST", "/v1/invitations", { body });
    await changeRoles?.(); // afterwards, because administrators can demote themselves
    const what = reply.link ? "link" : "invitation";
    showOnce(box, [
      h("p", {}, `Send this ${what} privately to `, h("b", {}, user), ":"),
      copyBox(reply.link || reply.code, what),
      h(
        "div",
        { class: "note" },
        `The ${what} is shown only once. It works once, and expires `,
        [when(reply.expires_ms), "."],
      ),
      reply.notes?.map((/** @type {string} */ note) => h("div", { class: "note warn" }, note)),
      h("p", {}, h("a", { href: place("users") }, "View the users")),
    ]);
  }
  const form = actionForm(
    create,
    "Create the invitation",
    place("users"),
    labelled("User name", name),
    h(
      "fieldset",
      { class: "stack choices" },
      h("legend", {}, "Roles"),
      all.map((role, i) => labelled(roleText(role), boxes[i])),
    ),
    folded(
      "Time limits",
      labelled("Hours until the invitation expires", valid, "If empty, one day."),
      labelled("Hours that the user stays signed in", stays, "If empty, until signing out."),
    ),
  );
  const box = h("div", { class: "narrow" }, form);
  return formView("Invite a colleague", box);
}
