// Code shared by runs and schedules. Loop thread.
#ifndef NODELINK_SERVER_CONTROL_RUNS_H
#define NODELINK_SERVER_CONTROL_RUNS_H

#include "common/proto/plan.h"
#include "server/control/control.h"

// Returns an error message for the plan, ignoring its agents, or NULL. `plan` may be NULL.
const char *nl_run_plan_problem(const Nodelink__V1__RunPlan *plan);
// Like nl_run_plan_problem, for the plan of a schedule or a saved job.
const char *nl_saved_plan_problem(const Nodelink__V1__RunPlan *plan);
#define NL_PROBLEM_SAVED_OVERRIDE \
    "allow_paused cannot be saved in a job or schedule; set it for a single task or run"
const char *nl_run_agents_problem(const Nodelink__V1__RunPlan *plan);
// Returns an agent that a hook of the plan names but that does not exist, or NULL. The result is
// reliable only on an up-to-date node.
const char *nl_run_unknown_hook_host(const struct nl_state *state,
                                     const Nodelink__V1__RunPlan *plan);
// Returns what the plan runs on that agent, for the second argument of NL_RUN_NO_CHECK.
const char *nl_run_hook_on(const Nodelink__V1__RunPlan *plan, const char *agent);
#define NL_RUN_NO_CHECK                                                                  \
    "failed: no agent is called %s, for %s; nothing was done; choose another host with " \
    "--check-on or --hooks-on (for a saved job or step, in nodelink job edit)"
// Applies nl_submit_takes_secrets to each command of the plan.
bool nl_run_takes_secrets(struct nl_control_op *op, const Nodelink__V1__RunPlan *plan);
// Copies the plan for storage, with the caller as submitter. Borrows from `plan` and `op`.
void nl_run_sign(const struct nl_control_op *op, const Nodelink__V1__RunPlan *plan, char *trace,
                 struct nl_plan_copy *ret);
// Whether the plan has the digest that the caller got from a dry run. Returns true if `digest` is
// empty or the run already exists. On failure, fails the call and ends the operation.
bool nl_run_is_as_previewed(struct nl_control_op *op, const char *run_id,
                            const Nodelink__V1__RunPlan *plan, const char *digest);
// Returns the run if the caller has this permission on it. Otherwise fails the call and returns
// NULL.
const struct nl_run *nl_run_find_permitted(const struct nl_control_op *op, const char *id,
                                           const char *verb);
// Returns false after ending the operation, if the id is for an HTTP key that a task has used.
bool nl_run_key_has_no_task(struct nl_control_op *op, const char *run_id);

#endif
