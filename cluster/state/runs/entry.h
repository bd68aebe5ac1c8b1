// The functions of the run engine that the rest of the state machine calls.
#ifndef NODELINK_CLUSTER_STATE_RUNS_ENTRY_H
#define NODELINK_CLUSTER_STATE_RUNS_ENTRY_H

#include <nodelink/v1/snapshot.pb-c.h>

#include "cluster/state/rights.h"
#include "cluster/state/state.h"

struct nl_apply;
struct nl_run_rec;
struct nl_scopes;
struct nl_task_rec;

// ---- scope.c ----

void nl_scopes_clear(struct nl_scopes *scopes);
// As nl_host_may_start, for a task with an idempotency key, whose spec names no run. It may start
// unless every run that waits for it refuses its host. True for all other tasks.
bool nl_keyed_task_may_start(const struct nl_state *state, const struct nl_task *task,
                             char why[NL_RIGHTS_WHY]);

// ---- ids.c ----

// Whether an unfinished run would give this id to one of its tasks.
bool nl_run_reserves(const struct nl_state *state, const char *task_id);
// Returns a small hash that is equal for ids which differ only in their number, as those of a run's
// tasks do. Returns 0 for an id that no run can have.
uint32_t nl_task_id_pattern(const char *task_id);
// Whether a new run would share task ids with an unfinished one.
bool nl_run_ids_overlap(const struct nl_state *state, const char *run_id,
                        const Nodelink__V1__RunPlan *plan);
// An id for the run of a schedule: `wanted`, with a suffix if somebody has taken that.
void nl_run_free_id(const struct nl_apply *a, const char *wanted, const Nodelink__V1__RunPlan *plan,
                    char out[NL_STATE_ID_MAX + 1]);

// ---- records.c ----

bool nl_run_plan_ok(const Nodelink__V1__RunPlan *plan);
int nl_run_add(struct nl_state *state, const Nodelink__V1__RunRecord *m, struct nl_run_rec **ret);
struct nl_run_rec *nl_run_at(const struct nl_state *state, uint32_t slot);
int nl_run_edit(struct nl_state *state, uint32_t slot, struct nl_run_rec **ret);
// nl_run_edit and nl_run_note.
int nl_run_touch(struct nl_state *state, const struct nl_run *run, struct nl_run_rec **ret);
int nl_run_remove(struct nl_state *state, uint32_t slot);
void nl_run_to_message(const struct nl_run *run, Nodelink__V1__RunRecord *record,
                       Nodelink__V1__RunProgress *progress);

// ---- create.c, engine.c ----

// A new run of this id; *ret: OK, EXISTED (the same is there), CONFLICT, INVALID, LIMIT.
int nl_run_create(struct nl_apply *a, const char *id, const Nodelink__V1__RunPlan *plan,
                  enum nl_outcome_code *ret);
int nl_run_cancel(struct nl_apply *a, struct nl_run_rec *rec, const char *reason);
// What has changed of it is looked at when the command is applied.
void nl_run_note(struct nl_state *state, struct nl_run_rec *rec);
// Runs that were noted go on as far as they can, within the bounds of one command.
int nl_runs_go_on(struct nl_apply *a);
// After the clock was set back: limits what is left of the pause between two batches.
void nl_run_rewind_pause(struct nl_run *run, uint64_t now_ms);

// ---- legacy.c ----

// Call these when the feature version has risen, and when it has reached NL_FEATURE_HOST_PHASES.
void nl_runs_normalize_all(struct nl_state *state);
int nl_runs_upgrade(struct nl_apply *a);

// ---- unfinished.c ----

// Call this when the feature version has reached NL_FEATURE_KNOWN_GOOD.
int nl_unfinished_upgrade(struct nl_state *state);

// ---- tasks.c ----

// The task that the run waits for at this place (from 1; 0: its check), or NULL.
struct nl_task_rec *nl_run_open_task(const struct nl_state *state, const struct nl_run *run,
                                     uint32_t place);
// The run that waits for this task, or NULL.
const struct nl_run *nl_task_run(const struct nl_state *state, const struct nl_task *task);
uint64_t nl_run_origin_ms(const struct nl_run *run);  // see nl_task_origin_ms
// Host `i` is between two of its tasks.
bool nl_run_follow_up_due(const struct nl_run *run, uint32_t i);
// A task has ended: part of its commit.
int nl_runs_task_ended(struct nl_apply *a, const struct nl_task *task);
// The host of a task that has started is back with another boot id.
int nl_runs_host_rebooted(struct nl_apply *a, const struct nl_task *task);
// Whether the task's run gives it up instead of waiting for a paused agent.
bool nl_run_skips_paused(const struct nl_state *state, const struct nl_task *task);
// Whether the task only tells its run that the host has rebooted.
bool nl_task_is_probe(const struct nl_state *state, const struct nl_task *task);

#endif
