// Constraints between runs: locks, chains of retries, and retries of a schedule's runs.
//
// An open run holds its lock; there is no separate lock record. A chain is a run with its retries
// and their retries. Only one run of a chain is open at a time, and the later runs of a chain
// outlive the run that is retried (retention.c).
#ifndef NODELINK_CLUSTER_STATE_RUNS_GUARDS_H
#define NODELINK_CLUSTER_STATE_RUNS_GUARDS_H

#include "cluster/state/state.h"

enum { NL_RUN_OBSTACLE_WHY = 768, NL_RUN_ROOT_SIZE = NL_STATE_ID_MAX + 24 };

// Writes a key for the first run of this run's retry chain. The key includes the creation time,
// because a run id can be reused.
void nl_run_root(const struct nl_state *state, const struct nl_run *run,
                 char out[NL_RUN_ROOT_SIZE]);
// Returns the first run of this run's retry chain, or NULL if it was pruned.
const struct nl_run *nl_run_first_of_chain(const struct nl_state *state, const struct nl_run *run);
// Iterates over the retry chain of `of`, newest first, including `of` itself. NULL begins and ends.
const struct nl_run *nl_run_chain_next(const struct nl_state *state, const struct nl_run *of,
                                       const struct nl_run *after);
// Returns the latest retry of `run` that has started a host or has a check to pass, or else `run`.
const struct nl_run *nl_run_last_attempt(const struct nl_state *state, const struct nl_run *run);
// Whether the run is a retry that has started no host, and has the check of an earlier step.
bool nl_run_has_first_check(const struct nl_run *run);
// Whether host `i` was deleted or replaced, is ephemeral and gone, or no longer matches the
// selector of the run or of its job.
bool nl_run_host_has_left(const struct nl_state *state, const struct nl_run *run, uint32_t i);

// One host of one run.
struct nl_run_place {
    const struct nl_run *run;
    uint32_t i;
};
// For each host of `run`, finds the latest run of the chain in which it got as far as its command.
// `places` starts zeroed. May return NL_ENOMEM.
int nl_run_find_last_commands(const struct nl_state *state, const struct nl_run *run,
                              struct nl_run_place *places);
// Fills `marks` with the latest result of each host of `run`, including later retries, and the
// unknown outcomes and late results of the whole chain. May return NL_ENOMEM.
int nl_run_latest_marks(const struct nl_state *state, const struct nl_run *run, uint8_t *marks);
// Sets late[i] to NL_RUN_SUCCEEDED for each host of `run` on which any run of its chain succeeded
// late. May return NL_ENOMEM.
int nl_run_find_late_successes(const struct nl_state *state, const struct nl_run *run,
                               uint8_t *late);
// Fills `marks` so that a retry of `run` selects exactly the hosts of `retry`. May return
// NL_ENOMEM.
int nl_run_marks_of_retry(const struct nl_run *run, const struct nl_run *retry, uint8_t *marks);
// A retry's tasks do not have the idempotency key of its first run. Returns NL_EEXIST with a reason
// in `why` if this plan's key would therefore run a command a second time. May return NL_ENOMEM.
int nl_run_key_was_retried(const struct nl_state *state, const Nodelink__V1__RunPlan *plan,
                           char why[NL_RUN_OBSTACLE_WHY]);

// The name of the schedule that started this run, or a run that it retries; empty: there is none.
// Borrowed.
const char *nl_run_schedule_name(const struct nl_state *state, const Nodelink__V1__RunPlan *plan);
// Returns the overlap policy of the schedule that nl_run_schedule_name finds, or ALLOW if there is
// none.
Nodelink__V1__Schedule__Overlap nl_run_overlap(const struct nl_state *state,
                                               const Nodelink__V1__RunPlan *plan);
// The next open run or retry of a schedule with this name, even if that schedule was removed.
// `after` is NULL for the first. Returns NULL at the end.
const struct nl_run *nl_schedule_open_next(const struct nl_state *state, const char *name,
                                           const struct nl_run *after);

// Checks whether a run with this plan may start now. *ret is NL_OUTCOME_OK, or NL_OUTCOME_LOCKED or
// NL_OUTCOME_RETRIED with a reason in `why`. May return NL_ENOMEM.
int nl_run_obstacle(const struct nl_state *state, const Nodelink__V1__RunPlan *plan,
                    enum nl_outcome_code *ret, char why[NL_RUN_OBSTACLE_WHY]);
// The same for a request that may have a place in the lock's queue. `waiter` is its key there.
int nl_run_obstacle_of_waiter(const struct nl_state *state, const Nodelink__V1__RunPlan *plan,
                              const char *waiter, enum nl_outcome_code *ret,
                              char why[NL_RUN_OBSTACLE_WHY]);
// Returns why the schedule's overlap policy prevents a new run, which may point to `why`, or NULL.
const char *nl_schedule_overlap(const struct nl_state *state,
                                const Nodelink__V1__ScheduleRecord *record,
                                char why[NL_RUN_OBSTACLE_WHY]);
// Whether a run is anything but a finished success.
bool nl_run_is_unsuccessful(const struct nl_run *run);

#endif
