// Turns a request into the plan of a run. Every run, retry and schedule gets its plan here,
// whichever front end asked for it. Only reads the state. Loop thread.
#ifndef NODELINK_SERVER_JOBS_ROLLOUT_H
#define NODELINK_SERVER_JOBS_ROLLOUT_H

#include "cluster/state/run_guards.h"
#include "common/proto/plan.h"
#include "server/auth/rbac.h"
#include "server/jobs/saved_job.h"

struct nl_rollout_request {
    const Nodelink__V1__RunPlan *plan;  // needs a spec; has no agents when saving a schedule
    const struct nl_who *who;           // the owner of the run
    const struct nl_run *existing;      // the run that has the requested id; or NULL
    // If set, no defaults are applied, so that a stored schedule keeps its behavior.
    bool without_defaults;
};

// The result of nl_rollout_make. It borrows from the request and the state, and contains pointers
// into itself, so do not copy it.
struct nl_rollout {
    struct nl_plan_copy made;
    Nodelink__V1__RunPlan asked;  // the request without the fields that the cluster sets
    char why[NL_SAVED_JOB_WHY];
    // Private.
    Nodelink__V1__TaskSpec *job_spec;
    char **from_job, **agents, root[NL_RUN_ROOT_SIZE];
    uint32_t *sealed_group;
    Nodelink__V1__BatchGroup *groups, **group_list;
};

// Resolves the saved job and its rules, orders the hosts, applies the defaults and links a retry to
// the run that it retries. Returns NL_EINVAL or NL_EPERM with the reason in ret->why, or NL_ENOMEM.
// Close *ret in every case.
int nl_rollout_make(const struct nl_state *state, const struct nl_rollout_request *request,
                    struct nl_rollout *ret);
// Like nl_rollout_make, for a run of a stored schedule on these agents.
int nl_rollout_of_schedule(const struct nl_state *state, const Nodelink__V1__Schedule *schedule,
                           char **agents, size_t n_agents, struct nl_rollout *ret);
void nl_rollout_close(struct nl_rollout *rollout);

#endif
