// Turns a request into the plan of a run. Every run, retry and schedule gets its plan here,
// whichever front end asked for it. Only reads the state. Loop thread.
#ifndef NODELINK_SERVER_JOBS_ROLLOUT_H
#define NODELINK_SERVER_JOBS_ROLLOUT_H

#include "cluster/state/run_guards.h"
#include "common/proto/plan.h"
#include "server/auth/rbac.h"
#include "server/jobs/saved_job.h"

struct nl_rollout_request {
    const Nodelink__V1__RunPlan *plan;      // needs a spec; has no agents when saving a schedule
    const struct nl_who *who;               // the owner of the run
    const Nodelink__V1__RunPlan *existing;  // of the run that has the requested id; or NULL
    // If set, no defaults are applied, so that a stored schedule keeps its behavior.
    bool without_defaults;
    bool is_stored;  // the plan is that of a schedule, which was checked when it was saved
    Nodelink__V1__RunSelector *selector;  // by which the agents were chosen; or NULL
    const char *selection;                // its whole text, or NULL if the request lists the agents
    bool retry_unknown;                   // as in CreateRunRequest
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
    Nodelink__V1__RunPlan request;
    Nodelink__V1__TaskSpec request_spec, request_verify;
    struct nl_rollout_steps *steps;
};

// Resolves the saved job with its rules and steps, orders the hosts, applies the defaults, checks
// that each rule has an effect, and links a retry to the run that it retries. For a job with steps,
// the request's agents limit those of each step. Returns NL_EINVAL or NL_EPERM with the reason in
// ret->why, or NL_ENOMEM. Close *ret in every case.
int nl_rollout_make(const struct nl_state *state, const struct nl_rollout_request *request,
                    struct nl_rollout *ret);
// Like nl_rollout_make, for a run of a stored schedule on these agents.
int nl_rollout_of_schedule(const struct nl_state *state, const Nodelink__V1__Schedule *schedule,
                           char **agents, size_t n_agents, struct nl_rollout *ret);
void nl_rollout_close(struct nl_rollout *rollout);

#endif
