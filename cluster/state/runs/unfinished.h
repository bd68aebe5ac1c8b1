// Unfinished hosts: those that a rollout has drained or changed without bringing them to a good
// end. README.md explains what a service is, and what later runs do with these records.
#ifndef NODELINK_CLUSTER_STATE_RUNS_UNFINISHED_H
#define NODELINK_CLUSTER_STATE_RUNS_UNFINISHED_H

#include "cluster/state/state.h"

enum {
    // With this many records, rollouts that would not repair any of them are refused.
    NL_UNFINISHED_MAX = 1000000,
    NL_SERVICE_SIZE = NL_STATE_ID_MAX + 16,
};

// Whether a step with this plan leaves records.
bool nl_plan_tracks_hosts(const Nodelink__V1__RunPlan *step);
// Writes the service of `step`, which is `plan` itself or one of its steps.
void nl_service_of(const struct nl_state *state, const Nodelink__V1__RunPlan *plan,
                   const Nodelink__V1__RunPlan *step, char out[NL_SERVICE_SIZE]);

// NULL: there is no such record.
const Nodelink__V1__UnfinishedHost *nl_state_unfinished(const struct nl_state *state,
                                                        const char *service, const char *agent);
// All records, or those of one service, sorted by service and agent. NULL begins and ends.
const Nodelink__V1__UnfinishedHost *nl_state_unfinished_next(
    const struct nl_state *state, const Nodelink__V1__UnfinishedHost *after);
const Nodelink__V1__UnfinishedHost *nl_state_unfinished_of(
    const struct nl_state *state, const char *service, const Nodelink__V1__UnfinishedHost *after);
uint64_t nl_state_unfinished_count(const struct nl_state *state);
// The record that host `i` has for the service of its step, or NULL.
const Nodelink__V1__UnfinishedHost *nl_run_unfinished(const struct nl_state *state,
                                                      const struct nl_run *run, uint32_t i);
// Whether hooks of another service have drained the host, probably from the load balancer that the
// hooks of `step` use: the two have the same lock or the same hook host.
bool nl_unfinished_is_related(const Nodelink__V1__UnfinishedHost *record,
                              const Nodelink__V1__RunPlan *step, const char *lock);

// ---- for cluster/state; each int result is NL_OK or NL_ENOMEM ----

// Stores or clears records after host `i` has got the state `host`.
int nl_unfinished_note(struct nl_state *state, const struct nl_run *run, uint32_t i,
                       struct nl_run_host host);
int nl_unfinished_agent_deleted(struct nl_state *state, const char *agent);
// Each of these is false for a run that does not track unfinished hosts.
// Hooks of the same service have left host `i` out of service, or it also needs their `after`.
bool nl_unfinished_is_drained(const struct nl_state *state, const struct nl_run *run, uint32_t i);
bool nl_unfinished_awaits_after(const struct nl_state *state, const struct nl_run *run, uint32_t i);
// Host `i` must not return to service unless this run has repaired it.
bool nl_unfinished_needs_repair(const struct nl_state *state, const struct nl_run *run, uint32_t i);
// The command of host `i` has succeeded in an earlier run of the retry chain, and no run of the
// same or a related service has changed the host since.
bool nl_unfinished_resumes(const struct nl_state *state, const struct nl_run *run, uint32_t i);
// Returns the record of a host that has become unfinished since the run was planned, and whose turn
// would come after the current batch of healthy hosts; or NULL.
const Nodelink__V1__UnfinishedHost *nl_unfinished_find_overtaken(const struct nl_state *state,
                                                                 const struct nl_run *run);
// Makes the schedule fail while one of its hosts is unfinished.
void nl_unfinished_view(const struct nl_state *state, struct nl_schedule_view *view);

#endif
