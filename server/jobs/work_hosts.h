// The hosts that a plan or a schedule touches. Permissions for other users' work are decided on
// these hosts. Loop thread.
#ifndef NODELINK_SERVER_JOBS_WORK_HOSTS_H
#define NODELINK_SERVER_JOBS_WORK_HOSTS_H

#include "server/jobs/host_index.h"

// One command of a plan on one host.
struct nl_plan_host {
    const char *agent;
    const Nodelink__V1__TaskSpec *spec;
    bool is_main;        // the plan's own command, as opposed to one of its health checks
    bool is_batch_hook;  // --before or --after
};
// Calls `visit` for every command of the plan and every host that runs it, until a call returns
// false. Returns whether all calls returned true. Also accepts the rollout rules of a job.
bool nl_plan_each_host(const Nodelink__V1__RunPlan *plan,
                       bool (*visit)(void *user, const struct nl_plan_host *host), void *user);

// Returns the agent, or NULL if it was deleted or has a serial number above `last_serial`, which
// means that another host has taken the name.
const struct nl_agent *nl_work_agent(const struct nl_state *state, const char *id,
                                     uint64_t last_serial);
// Like nl_work_agent, for a host of this run.
const struct nl_agent *nl_run_agent(const struct nl_state *state, const struct nl_run *run,
                                    const char *id);

struct nl_work_hosts {
    char **ids;  // the caller frees the array, also after an error; the state owns the ids
    size_t n;
    size_t examined;  // the number of agents that the search looked at
    bool is_stopped;  // the schedule's owner may run it on none of these hosts
};
// Finds the hosts that both selectors can match. `other` may be empty, and `index` may be NULL.
// Terms about host facts and agent states count as matching, because those values change by
// themselves. Returns NL_EINVAL for an invalid selector, or NL_ENOMEM.
int nl_work_select(const struct nl_state *state, const struct nl_host_index *index,
                   const char *selector, const char *other, struct nl_work_hosts *ret);
// Like nl_work_select, for the schedule, its job and the job's steps. Leaves out the hosts on which
// its owner may not run commands, unless that would leave none.
int nl_work_of_schedule(const struct nl_state *state, const struct nl_host_index *index,
                        const Nodelink__V1__Schedule *schedule, struct nl_work_hosts *ret);

// A search that looks at `slice` candidates at a time. Without an index, it has only one slice.
struct nl_work_search {
    const struct nl_host_index *index;
    size_t slice;
    char **candidates;  // the caller frees the array
    size_t n, next;     // the search is over when they are equal after a slice
};
// Like nl_work_of_schedule, as if the next slice were all hosts.
int nl_work_slice_of_schedule(const struct nl_state *state, struct nl_work_search *search,
                              const Nodelink__V1__Schedule *schedule, struct nl_work_hosts *ret);

#endif
