// Private to the files that plan a run.
#ifndef NODELINK_SERVER_JOBS_ROLLOUT_INTERNAL_H
#define NODELINK_SERVER_JOBS_ROLLOUT_INTERNAL_H

#include "server/jobs/rollout.h"

// ---- rollout.c ----

// Writes the reason to r->why, and returns `error`.
__attribute__((format(printf, 3, 4))) int nl_rollout_refuse(struct nl_rollout *r, int error,
                                                            const char *fmt, ...);
// Plans one command, without regard to steps and retries.
int nl_rollout_make_part(const struct nl_state *state, const struct nl_rollout_request *request,
                         struct nl_rollout *ret);
void nl_rollout_close_part(struct nl_rollout *rollout);

// ---- rollout_steps.c ----

// Adds the steps to r->made, which is the plan of a job that has some.
int nl_rollout_add_steps(const struct nl_state *state, const struct nl_rollout_request *request,
                         struct nl_rollout *r);
void nl_rollout_steps_free(struct nl_rollout_steps *steps);

// ---- rollout_retry.c ----

// Completes the plan of a retry. Does nothing for another plan.
int nl_rollout_link_retry(const struct nl_state *state, const struct nl_rollout_request *request,
                          struct nl_rollout *r);

#endif
