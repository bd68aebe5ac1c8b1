// Divides the hosts of a run among the steps of its plan. Pure.

/**
 * Pairs of a step's plan and its hosts. A plan without steps is one step. A host can be part of
 * several steps, so only its position identifies it. `followed` marks all steps but the last.
 * @param {any} plan @param {any[]} hosts  in the order of the plan @returns {[any, any[]][]}
 */
export function stepsOf(plan, hosts) {
  if (!plan.step_plans?.length) return [[plan, hosts]];
  let end = 0;
  return plan.step_plans.map((/** @type {any} */ s, /** @type {number} */ i) => [
    { ...s, followed: i + 1 < plan.step_plans.length },
    hosts.slice(end, (end += s.hosts)),
  ]);
}

/**
 * The unfinished hosts of a preview that its plan does not select for their job.
 * @param {any[]} hosts  of the plan @param {any[]} unfinished
 */
export const unselected = (hosts, unfinished) =>
  unfinished.filter(({ agent, service }) => {
    const ofJob = hosts.filter((h) => service === `job:${h.step}`);
    return !(ofJob.length > 0 ? ofJob : hosts).some((h) => h.agent === agent);
  });
