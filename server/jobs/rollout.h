// Turns a request into the plan of a run. Every run, retry and schedule gets its plan here,
// whichever front end asked for it. Only reads the state. Loop thread.
#ifndef NODELINK_SERVER_JOBS_ROLLOUT_H
#define NODELINK_SERVER_JOBS_ROLLOUT_H

#include "cluster/state/runs/guards.h"
#include "cluster/state/runs/unfinished.h"
#include "common/proto/plan.h"
#include "server/auth/rbac.h"
#include "server/jobs/retry.h"
#include "server/jobs/saved_job.h"

struct nl_rollout_request {
    const Nodelink__V1__RunPlan *plan;      // needs a spec; has no agents when saving a schedule
    const struct nl_who *who;               // the owner of the run
    const Nodelink__V1__RunPlan *existing;  // of the run that has the requested id; or NULL
    // If set, no defaults are applied, so that a stored schedule keeps its behavior.
    bool without_defaults;
    bool of_schedule;  // the right to take its lock is checked only when a schedule is saved
    Nodelink__V1__RunSelector *selector;  // by which the agents were chosen; or NULL
    const char *selection;                // its whole text, or NULL if the request lists the agents
    bool retry_unknown, overwrite_newer;  // as in CreateRunRequest
    bool keeps_hosts;       // the client relies on its own list of agents, and on their order
    bool expects_commands;  // the client reports a host without a command of its own as failed
    const char *schedule;   // that starts the run; or NULL
    // Private: for a step, what it takes from the whole run.
    const char *lock;
    const struct nl_retry *retry;
    uint32_t step;
    const Nodelink__V1__JobSet *job;  // the step's job, with the defaults that a retry keeps
};

enum { NL_ROLLOUT_DEPARTED_MAX = 100 };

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
    struct nl_retry retry;  // without a run unless this is a new retry
    char **retry_agents, *departed[NL_ROLLOUT_DEPARTED_MAX], service[NL_SERVICE_SIZE];
    uint32_t *retry_sealed_group;
    bool drops_hosts;
    Nodelink__V1__Label values[NL_SAVED_JOB_PARAMETERS_MAX],
        *value_list[NL_SAVED_JOB_PARAMETERS_MAX];
};

// Resolves the saved job with its rules and steps, orders the hosts, applies the defaults, checks
// that the rules fit together, and links a retry to the run that it retries. For a job with steps,
// the request's agents limit those of each step, and in a retry only those of the last one. Returns
// NL_EINVAL or NL_EPERM with the reason in ret->why, or NL_ENOMEM. Close *ret in every case.
int nl_rollout_make(const struct nl_state *state, const struct nl_rollout_request *request,
                    struct nl_rollout *ret);
// Like nl_rollout_make, for a run of a stored schedule on these agents.
int nl_rollout_of_schedule(const struct nl_state *state, const Nodelink__V1__Schedule *schedule,
                           char **agents, size_t n_agents, struct nl_rollout *ret);
void nl_rollout_close(struct nl_rollout *rollout);

#endif
