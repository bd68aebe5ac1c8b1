// Divides the hosts of a run among the steps of its plan. Pure.

/**
 * Pairs of a step's plan and its hosts. A plan without steps is one step. A host can be part of
 * several steps, so only its position identifies it.
 * @param {any} plan @param {any[]} hosts  in the order of the plan @returns {[any, any[]][]}
 */
export function stepsOf(plan, hosts) {
  if (!plan.step_plans?.length) return [[plan, hosts]];
  let end = 0;
  return plan.step_plans.map((/** @type {any} */ s) => [s, hosts.slice(end, (end += s.hosts))]);
}
