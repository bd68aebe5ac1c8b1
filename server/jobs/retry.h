// The retry planner: decides from the states of a run and its retry chain what a retry has to do.
// Clients get its findings with GetRunRequest.for_retry, and the node applies them again to each
// request. Only reads the state.
#ifndef NODELINK_SERVER_JOBS_RETRY_H
#define NODELINK_SERVER_JOBS_RETRY_H

#include "cluster/state/runs/guards.h"

// The arrays have one entry for each host of `run`.
struct nl_retry {
    const struct nl_run *run;
    uint8_t *marks;                 // the latest result in the chain, as a RunMark
    uint8_t *departed;              // 1: the retry drops the host, because it has left
    struct nl_run_place *commands;  // where the host last got as far as its command
    struct nl_plan_hosts *hosts;    // private
};

// Close *ret even after an error (NL_ENOMEM).
int nl_retry_open(const struct nl_state *state, const struct nl_run *run, struct nl_retry *ret);
void nl_retry_close(struct nl_retry *retry);
// Returns the index of the agent in this step (0 in a run without steps), or -1.
long nl_retry_find(const struct nl_retry *retry, uint32_t step, const char *agent);
// Returns a newer run of the chain that may have picked a host which the retried run lacks, or
// NULL. The retried run cannot tell then how many hosts are still missing.
const struct nl_run *nl_retry_find_other_pick(const struct nl_state *state,
                                              const struct nl_retry *retry);
// Whether the step has succeeded on any host in any run of the chain.
bool nl_retry_step_has_succeeded(const struct nl_state *state, const struct nl_retry *retry,
                                 uint32_t step);
// Whether a run outside the chain has changed host `i`, which then needs the command again.
bool nl_retry_is_overwritten(const struct nl_state *state, const struct nl_retry *retry,
                             uint32_t i);
// Whether host `i` continues after its command because that has succeeded late. Like any other
// success, a late one is never repeated.
bool nl_retry_succeeded_late(const struct nl_state *state, const struct nl_retry *retry,
                             uint32_t i);
// Whether host `i` can continue after its command if the retry has the command `spec`.
bool nl_retry_can_resume(const struct nl_state *state, const struct nl_retry *retry, uint32_t i,
                         const Nodelink__V1__TaskSpec *spec);
// Returns the value of a parameter with which a step other than the last may have succeeded in any
// run of the chain, or NULL.
const char *nl_retry_kept_value(const struct nl_state *state, const struct nl_retry *retry,
                                const char *parameter);
// Returns the value of a parameter in a list, or NULL.
const char *nl_parameter_value(Nodelink__V1__Label *const *values, size_t n, const char *name);

#endif
