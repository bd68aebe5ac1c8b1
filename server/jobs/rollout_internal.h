// Private to the files that plan a run.
#ifndef NODELINK_SERVER_JOBS_ROLLOUT_INTERNAL_H
#define NODELINK_SERVER_JOBS_ROLLOUT_INTERNAL_H

#include "server/jobs/rollout.h"

// ---- rollout.c ----

// Writes the reason to r->why, and returns `error`.
__attribute__((format(printf, 3, 4))) int nl_rollout_refuse(struct nl_rollout *r, int error,
                                                            const char *fmt, ...);
// Plans one step.
int nl_rollout_make_part(const struct nl_state *state, const struct nl_rollout_request *request,
                         struct nl_rollout *ret);
void nl_rollout_close_part(struct nl_rollout *rollout);

// ---- rollout_order.c ----

int nl_rollout_order_hosts(const struct nl_state *state, const struct nl_rollout_request *request,
                           struct nl_rollout *r);

// ---- rollout_steps.c ----

// Adds the steps to r->made, which is the plan of a job that has some.
int nl_rollout_add_steps(const struct nl_state *state, const struct nl_rollout_request *request,
                         struct nl_rollout *r);
void nl_rollout_steps_free(struct nl_rollout_steps *steps);

// ---- rollout_retry.c ----

// Opens r->retry, and drops the hosts that have left. Does nothing unless the plan is a new retry.
int nl_rollout_begin_retry(const struct nl_state *state, const struct nl_rollout_request *request,
                           struct nl_rollout *r);
// Whether the retry continues this agent of `plan` after its command.
bool nl_retry_resumes(const struct nl_state *state, const struct nl_rollout_request *request,
                      const Nodelink__V1__RunPlan *plan, const char *agent);
// Refuses a retry that has no host left.
int nl_rollout_refuse_empty_retry(struct nl_rollout *r);
// Refuses a retry that would undo a later run. Call it when the plan is complete.
int nl_rollout_protect_newer(const struct nl_state *state, const struct nl_rollout_request *request,
                             struct nl_rollout *r);
// Completes the plan of a retry. Does nothing for another plan.
int nl_rollout_link_retry(const struct nl_state *state, const struct nl_rollout_request *request,
                          struct nl_rollout *r);

#endif
