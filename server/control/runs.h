// What runs and schedules share. Loop thread.
#ifndef NODELINK_SERVER_CONTROL_RUNS_H
#define NODELINK_SERVER_CONTROL_RUNS_H

#include "common/proto/plan.h"
#include "server/control/control.h"

// What is wrong with it, its agents aside, for a person; NULL: nothing. `plan` may be NULL.
const char *nl_run_plan_problem(const Nodelink__V1__RunPlan *plan);
const char *nl_run_agents_problem(const Nodelink__V1__RunPlan *plan);
// Whether the agent of its check, if it has one, is there: for a node that is up to date.
bool nl_run_knows_check(const struct nl_server *server, const Nodelink__V1__RunPlan *plan);
#define NL_RUN_NO_CHECK "failed: no agent is called %s, for the check; nothing was done"
// Whether all nodes know what the plan uses; `extended`: feature version 15 in any case. False: the
// call is ended, and the operation is over.
bool nl_run_all_know(struct nl_control_op *op, const Nodelink__V1__RunPlan *plan, bool extended);
// The plan as it is stored: in the caller's name.
// Points into the original and the operation.
void nl_run_sign(const struct nl_control_op *op, const Nodelink__V1__RunPlan *plan, char *trace,
                 struct nl_plan_copy *ret);
// Points into the run; without its plan.
void nl_run_fill(const struct nl_run *run, Nodelink__V1__Run *ret);

// Whether the caller may resume it. It runs with the permissions of the user who started it.
bool nl_run_may_go_on(struct nl_control_op *op, const Nodelink__V1__RunPlan *plan);

#endif
