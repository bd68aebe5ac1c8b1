// Who is signed in, and what he may do anywhere. The nodes decide each time; this only keeps the
// page from offering what would be refused.

import { ask, token } from "./api.js";

/** @type {{user: string, may: string[], may_everywhere: string[], only_jobs?: boolean}} */
let who = { user: "", may: [], may_everywhere: [] };

export async function learnWho() {
  who = await ask("GET", "/v1/whoami", { early: true }).catch((error) => {
    // The overview must open without a quorum.
    if (error.status === 503) return ask("GET", "/v1/whoami?stale=true", { early: true });
    throw error;
  });
}

/** Reads the permissions again, and returns whether they have changed. */
export async function permissionsChanged() {
  const [before, askedWith] = [String([who.may, who.may_everywhere, who.only_jobs]), token()];
  const now = await ask("GET", "/v1/whoami?stale=true").catch(() => null);
  if (!now || token() !== askedWith) return false;
  who = now;
  return String([who.may, who.may_everywhere, who.only_jobs]) !== before;
}

/** "": a token of the nodes' settings, which has no name. */
export const userName = () => who.user;
/** @param {string} verb  run, cancel, admin, ... */
export const may = (verb) => who.may.includes(verb);
/** The user may run saved jobs, but no other command. */
export const onlyJobs = () => who.only_jobs === true;
/** Users can always cancel their own work. @param {any} work  a task, run or schedule */
export const mayCancel = (work) => may("cancel") || work.submitted_by === who.user;
/** Colleagues can pause a schedule, but not edit or remove it. @param {any} schedule */
export const mayReplace = (schedule) =>
  schedule.owner_removed
    ? may("cancel")
    : schedule.submitted_by === who.user || who.may_everywhere.includes("cancel");
