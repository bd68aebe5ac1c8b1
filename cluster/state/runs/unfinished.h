// Unfinished hosts: those that a rollout has drained or changed without bringing them to a good
// end. README.md explains what a service is, and what later runs do with these records.
#ifndef NODELINK_CLUSTER_STATE_RUNS_UNFINISHED_H
#define NODELINK_CLUSTER_STATE_RUNS_UNFINISHED_H

#include "cluster/state/runs/unfinished_index.h"

enum {
    // With this many records, rollouts that would not repair any of them are refused.
    NL_UNFINISHED_MAX = 1000000,
    NL_UNFINISHED_KEY_SIZE = NL_SERVICE_SIZE + NL_STATE_ID_MAX + 20,
};

// NULL: there is no such record.
const Nodelink__V1__UnfinishedHost *nl_state_unfinished(const struct nl_state *state,
                                                        const char *key);
// Whether any service has a record for the agent.
bool nl_agent_is_unfinished(const struct nl_state *state, const char *agent);
// All records, or those of one service, sorted by service and agent. NULL begins and ends.
const Nodelink__V1__UnfinishedHost *nl_state_unfinished_next(
    const struct nl_state *state, const Nodelink__V1__UnfinishedHost *after);
const Nodelink__V1__UnfinishedHost *nl_state_unfinished_of(
    const struct nl_state *state, const char *service, const Nodelink__V1__UnfinishedHost *after);
uint64_t nl_state_unfinished_count(const struct nl_state *state);
// The record that host `i` has for the service of its step, or NULL.
const Nodelink__V1__UnfinishedHost *nl_run_unfinished(const struct nl_state *state,
                                                      const struct nl_run *run, uint32_t i);

// ---- for cluster/state; each int result is NL_OK or NL_ENOMEM ----

// Stores or clears records after host `i` has got the state `host`.
int nl_unfinished_note(struct nl_state *state, const struct nl_run *run, uint32_t i,
                       struct nl_run_host host);
int nl_unfinished_agent_deleted(struct nl_state *state, const char *agent);
// Each of these is false for a run that does not track unfinished hosts.
// Hooks of the same service have left host `i` out of service, and it needs their `after`.
bool nl_unfinished_awaits_after(const struct nl_state *state, const struct nl_run *run, uint32_t i);
// Host `i` must not return to service unless this run has repaired it.
bool nl_unfinished_needs_repair(const struct nl_state *state, const struct nl_run *run, uint32_t i);
// The command of host `i` has succeeded in an earlier run of the retry chain, and no run of the
// same or a related service has changed the host since.
bool nl_unfinished_resumes(const struct nl_state *state, const struct nl_run *run, uint32_t i);
// Makes the schedule fail while one of its hosts is unfinished.
void nl_unfinished_view(const struct nl_state *state, struct nl_schedule_view *view);

#endif
