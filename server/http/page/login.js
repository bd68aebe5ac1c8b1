// Signs in: with single sign-on, an invitation, the code of `nodelink ui`, or a token.

import { TOKEN_KEY, ask, hasToken, loginKind } from "./api.js";
import { confirmed, errorNote, fill, h } from "./dom.js";

const INVITATION = /nli_\w+/;

/**
 * Receives the new token and its kind (see loginKind).
 * @typedef {(token: string, login: string) => Promise<void>} Done
 */

/** @param {string} path @param {any} body @param {string} hint  if the credential is refused */
const post = (path, body, hint) =>
  ask("POST", "/v1/login/" + path, { body, early: true }).catch((error) => {
    if ([400, 401].includes(error.status)) error.hint = hint;
    throw error;
  });

const newSecret = () =>
  [...crypto.getRandomValues(new Uint8Array(26))]
    .map((byte) => "abcdefghijklmnopqrstuvwxyz234567"[byte % 32])
    .join("");

const INVITATION_HINT = "ask an administrator for a new invitation";
const pendingKey = (/** @type {string} */ code) => `pending ${code.split("_")[1]}`;

/**
 * A used invitation is accepted again with the same secret, so an interrupted login can finish.
 * @param {string} code
 */
function secretFor(code) {
  const [, keptId, keptSecret] = (localStorage.getItem(TOKEN_KEY) ?? "").split("_");
  const kept = keptId === code.split("_")[1] && keptSecret;
  return kept || localStorage.getItem(pendingKey(code)) || newSecret();
}

/** @param {string} code @param {Done} done */
async function redeemInvitation(code, done) {
  const [pending, secret] = [pendingKey(code), secretFor(code)];
  localStorage.setItem(pending, secret);
  const reply = await post("invitation", { code, secret }, INVITATION_HINT).catch((error) => {
    if ([400, 401].includes(error.status)) localStorage.removeItem(pending);
    throw error;
  });
  const signedIn = done(`nlu_${reply.token_id}_${secret}`, "invitation");
  localStorage.removeItem(pending);
  await signedIn;
}

/** @param {string} code @param {Done} done */
export async function redeemCode(code, done) {
  await done((await post("code", { code }, "run nodelink ui again")).token, "");
}

// ---- single sign-on ----------------------------------------------------------

const redirectUri = () => location.origin + location.pathname;
const SSO_HINT = "sign in again, or show this message to an administrator";

async function beginSignOn() {
  const { url, state, verifier } = await post("sso/begin", { redirect_uri: redirectUri() }, "");
  sessionStorage.setItem("sign-on", JSON.stringify({ state, verifier, hash: location.hash }));
  location.assign(url);
}

/** Whether the identity provider has sent the browser here. */
export const returnsFromProvider = () => new URLSearchParams(location.search).has("state");

/** @param {Done} done */
export async function finishSignOn(done) {
  const query = new URLSearchParams(location.search);
  const { state, verifier, hash = "" } = JSON.parse(sessionStorage.getItem("sign-on") ?? "{}");
  sessionStorage.removeItem("sign-on");
  history.replaceState(null, "", location.pathname + hash);
  const fail = (/** @type {string} */ text) => Object.assign(new Error(text), { hint: SSO_HINT });
  if (query.get("state") !== state) throw fail("This sign-in was not started in this tab");
  if (query.has("error")) {
    const why = [query.get("error"), query.get("error_description")].filter(Boolean).join(": ");
    throw fail(`The identity provider refused the sign-in: ${why}`);
  }
  const secret = newSecret();
  const [code, issuer] = [query.get("code") ?? "", query.get("iss") ?? ""];
  const body = { code, issuer, verifier, secret, redirect_uri: redirectUri() };
  await done(`nlu_${(await post("sso", body, SSO_HINT)).token_id}_${secret}`, "sso");
}

// ---- forms -------------------------------------------------------------------

/** Runs one action at a time, and shows its error. @param {HTMLElement} said */
function submitter(said) {
  let busy = false;
  return (/** @type {() => Promise<void>} */ action) => async (/** @type {Event} */ e) => {
    e.preventDefault();
    if (busy) return;
    busy = true;
    await action().catch((error) => fill(said, errorNote(error)));
    busy = false;
  };
}

/** The name of the user who is signed in, or "" if nobody is. */
async function currentUser() {
  if (!hasToken()) return "";
  return ask("GET", "/v1/whoami", { early: true }).then(
    ({ user }) => user || "administrator",
    (error) => (error.status === 401 ? "" : "another user"),
  );
}

/** @param {string} current @param {string} invited */
const replacementText = (current, invited) =>
  `This browser is signed in as ${current}. Accepting uses up the invitation, and signs the ` +
  `browser in as ${invited || "the invited user"} instead.` +
  (loginKind() === "invitation" ? ` To return as ${current}, you will need a new invitation.` : "");

/**
 * A click is needed, so that a program that previews links does not use the invitation.
 * @param {string} code @param {Done} done
 */
export function invitationForm(code, done) {
  const [said, about] = [h("div"), h("div", { role: "status" })];
  const body = { code, secret: secretFor(code) };
  const invitedUser = post("invitation?dry-run=true", body, INVITATION_HINT).then(
    ({ user }) => user,
    (error) => {
      if (error.status === 401) fill(said, errorNote(error));
      return ""; // accepting the invitation reports any other error
    },
  );
  const warning = Promise.all([currentUser(), invitedUser]).then(([current, invited]) => {
    const text = current && current !== invited ? replacementText(current, invited) : "";
    const stay = h("a", { href: "#/" }, `Stay signed in as ${current}`);
    fill(
      about,
      invited && h("p", {}, "This invitation is for the user ", h("b", {}, invited), "."),
      text && h("div", { class: "note warn" }, text, " ", stay),
    );
    return text;
  });
  async function accept() {
    const text = await warning;
    if (text && !(await confirmed(null, "Replace your sign-in?", text, "Replace my sign-in")))
      return;
    await redeemInvitation(code, done);
  }
  return h(
    "form",
    { class: "stack", onsubmit: submitter(said)(accept) },
    h("h1", { tabindex: "-1" }, "You are invited to nodelink"),
    said,
    about,
    h(
      "p",
      {},
      "The invitation works once. This browser then stays signed in until you sign out, so use ",
      "your own device and no private window.",
    ),
    h("div", {}, h("button", { class: "main", autofocus: true }, "Accept the invitation")),
  );
}

/** @param {any} error @param {Done} done @param {(token: string) => Promise<void>} tryToken */
export function signInForm(error, done, tryToken) {
  const input = h("input", {
    type: "password",
    name: "token",
    autocomplete: "off",
    required: true,
    autofocus: true,
  });
  const said = h("div", {}, error && errorNote(error));
  const submit = submitter(said);
  const button = h("button", { class: "main" }, "Sign in");
  const sso = h("div", { hidden: true });
  const offerSignOn = (/** @type {any} */ info) => {
    if (!info.single_sign_on) return;
    const onclick = submit(beginSignOn);
    fill(sso, h("button", { class: "main", type: "button", onclick }, "Use single sign-on"));
    [sso.hidden, button.className] = [false, ""];
  };
  ask("GET", "/v1/login", { early: true }).then(offerSignOn, () => {}); // tokens still work
  function enter() {
    const [text, invitation] = [input.value.trim(), INVITATION.exec(input.value)];
    input.select();
    return invitation ? redeemInvitation(invitation[0], done) : tryToken(text);
  }
  return h(
    "form",
    { class: "stack", onsubmit: submit(enter) },
    h("h1", { tabindex: "-1" }, "Sign in"),
    said,
    sso,
    h("label", {}, "Token or invitation", input),
    h("div", {}, button),
    h(
      "p",
      { class: "soft" },
      "If you use the command line, run ",
      h("code", {}, "nodelink ui"),
      " to open this page signed in. Otherwise, ask an administrator for an invitation link.",
    ),
  );
}

/** Revokes a token that this browser has created. False: the user wants to stay signed in. */
export async function logOut() {
  const text = "You will need a new invitation to sign in again.";
  if (loginKind() === "invitation" && !(await confirmed(null, "Sign out?", text, "Sign out")))
    return false;
  if (loginKind()) await ask("POST", "/v1/logout");
  return true;
}
