// Private to cluster/state: what the files of the run engine offer each other. See README.md.
#ifndef NODELINK_CLUSTER_STATE_RUNS_INTERNAL_H
#define NODELINK_CLUSTER_STATE_RUNS_INTERNAL_H

#include "cluster/state/internal.h"
#include "common/proto/runs.h"

#define DETAIL(name) NODELINK__V1__RUN_DETAIL__RUN_DETAIL_##name
#define HOST(phase, outcome, cause) \
    ((struct nl_run_host){(uint8_t)(phase), (uint8_t)(outcome), (uint8_t)(cause)})

// One step of a run. A run without steps has one, which covers all its hosts.
struct nl_run_step {
    // Borrows from the run's plan. It lacks the options that the run's feature version ignored.
    Nodelink__V1__RunPlan plan;
    uint32_t start, end;       // its hosts, as indexes of the run
    bool is_rolling;           // its hosts do not all start at once
    bool tolerates_unreached;  // such a host says nothing about an upgrade's package
};

// ---- records.c ----

// The step that has host `i`, and the step that the run is in.
const struct nl_run_step *nl_run_step_of(const struct nl_run *run, uint32_t i);
const struct nl_run_step *nl_run_step(const struct nl_run *run);
bool nl_run_has_steps(const struct nl_run *run);
// A command of the current step; or NULL.
const Nodelink__V1__TaskSpec *nl_run_extra(const struct nl_run *run, enum nl_plan_extra which);
// Whether the plan has pick, hooks, reboot_if or steps, and whether these are valid.
bool nl_run_plan_is_extended(const Nodelink__V1__RunPlan *plan);
bool nl_run_extended_plan_ok(const Nodelink__V1__RunPlan *plan);
bool nl_plan_is_upgrade(const Nodelink__V1__RunPlan *plan);  // of agents, by nodelink upgrade
// Adds `change` to the counts that include host `i`.
void nl_run_count_host(struct nl_run *run, uint32_t i, int change);
// Whether host `i` has started, but waits for a hook or for its turn, and has no task.
bool nl_run_is_parked(const struct nl_run *run, uint32_t i);
uint32_t nl_run_working(const struct nl_run *run);     // hosts that have started and are not parked
uint32_t nl_run_follow_ups(const struct nl_run *run);  // hosts whose next task is to be created
uint32_t nl_run_size(const struct nl_run *run);        // hosts without the unused spares
// The first index from `from` on that has this agent, or the number of hosts. Only for an open run
// with an idempotency key, hooks or steps.
uint32_t nl_run_find_host(const struct nl_run *run, const char *agent_id, uint32_t from);

static inline bool nl_run_is_ending(const struct nl_run *run) {
    return run->state == NL_RUN_STOPPED || run->state == NL_RUN_CANCELLED;
}

static inline bool nl_run_continues(const struct nl_run *run) {
    return run->state == NL_RUN_GOES || run->state == NL_RUN_PAUSED;
}

// ---- legacy.c ----

// What the cluster's feature version means for a run that the current command creates.
struct nl_run_admission {
    enum nl_run_format format;
    bool checks_task_ids, checks_run_ids, checks_obstacles, has_scope, has_hooks;
};
struct nl_run_admission nl_run_admission(const struct nl_apply *a);
uint32_t nl_run_count_steps(const Nodelink__V1__RunPlan *plan, bool extended);
// Fills the run's rules and steps.
void nl_run_normalize(const struct nl_state *state, struct nl_run *run);
// Sets the state of host `i`, and its mark and detail. Changes no count.
void nl_run_store_host(struct nl_run *run, uint32_t i, struct nl_run_host host);
enum nl_run_format nl_run_format_of(const Nodelink__V1__RunProgress *progress);
bool nl_run_load_hosts(struct nl_run *run, const Nodelink__V1__RunProgress *progress);
void nl_run_save_hosts(const struct nl_run *run, Nodelink__V1__RunProgress *progress);
// Returns the command with the run's owner. A run has one owner for all its steps and hooks.
Nodelink__V1__TaskSpec nl_run_own(const struct nl_run *run, const Nodelink__V1__TaskSpec *spec);
// The cause for a host that is skipped because the run has ended.
enum nl_run_cause nl_run_cause_of_end(const struct nl_run *run);
// Whether an ended task may have run although it has no result.
bool nl_task_counts_as_unknown(const struct nl_apply *a, const struct nl_task *task, bool of_run);
// Whether host `i`, which is paused, counts as a failure because it is out of service.
bool nl_run_fails_paused_host(const struct nl_state *state, const struct nl_run *run, uint32_t i);
// Returns the record of a host that stops the run: it has become unfinished since the run was
// planned, and its turn would come after the current batch of healthy hosts. Otherwise NULL.
const Nodelink__V1__UnfinishedHost *nl_run_find_overtaken(const struct nl_state *state,
                                                          const struct nl_run *run);

// ---- capacity.c ----

// Makes the batch smaller by the hosts that are out of service. Call it before the first host.
int nl_run_limit_batch(const struct nl_state *state, struct nl_run *run);
// Whether the next host can take the place of host `i` without more hosts being out of service.
bool nl_run_may_replace_host(const struct nl_state *state, const struct nl_run *run, uint32_t i);

// ---- engine.c ----

int nl_run_stop(struct nl_state *state, struct nl_run_rec *rec, enum nl_run_state to,
                const char *reason);
void nl_run_start_batch(struct nl_run *run);

// ---- results.c ----

// Sets the state of host `i`, and applies the run's batch and stop rules.
int nl_run_set_host(struct nl_state *state, struct nl_run_rec *rec, uint32_t i,
                    struct nl_run_host host);
// The phase of a host that has not started its command: whether `before` has run for it.
enum nl_run_phase nl_run_phase_reached(const struct nl_run *run, uint32_t i);
// Ends a host that does not get its command. `host` is NOT_STARTED or SKIPPED. The result differs
// if the host is gone, may have run the command before a restore, or gives way to a spare.
int nl_run_leave_out(struct nl_state *state, struct nl_run_rec *rec, uint32_t i,
                     struct nl_run_host host);
// Like nl_run_leave_out, with NOT_STARTED in the phase that the host has reached.
int nl_run_refuse_host(struct nl_state *state, struct nl_run_rec *rec, uint32_t i,
                       enum nl_run_cause cause);
// Whether the command may have run on host `i` in a history that a restore has lost.
bool nl_run_may_have_run(const struct nl_state *state, const struct nl_run *run, uint32_t i);
// Whether the current step, which has ended, has succeeded, and whether the next may follow it.
bool nl_run_step_succeeded(const struct nl_run *run);
bool nl_run_step_is_complete(const struct nl_run *run);
int nl_run_stop_for_failures(struct nl_state *state, struct nl_run_rec *rec);

// ---- tasks.c ----

// The id of a task of the run. Place 0 is the current hook.
void nl_run_task_id(const struct nl_run *run, uint32_t place, Nodelink__V1__RunDetail phase,
                    char out[NL_RUN_TASK_ID_SIZE]);
bool nl_run_has_key(const struct nl_run *run);
// The task that decided the result of host `i`; NULL: there was none, or it was pruned.
const struct nl_task *nl_run_host_task(const struct nl_state *state, const struct nl_run *run,
                                       uint32_t i);
// For a task with an idempotency key: if the run is waiting for this task, returns the 1-based
// position of the task's host in the run. Otherwise returns 0.
uint32_t nl_run_keyed_place(const struct nl_state *state, const struct nl_run *run,
                            const struct nl_task *task);
// Whether the outcome of the task's last dispatched attempt is unknown.
bool nl_task_outcome_is_unknown(const struct nl_task *task);
// Whether an ended task has certainly not started.
bool nl_task_never_ran(const struct nl_apply *a, const struct nl_task *task);
int nl_run_host_task_ended(struct nl_apply *a, struct nl_run_rec *rec, uint32_t i,
                           const struct nl_task *task);
// Lets host `i` wait for the batch's `before` command, or else for its turn.
int nl_run_park_host(struct nl_state *state, struct nl_run_rec *rec, uint32_t i);
// Makes the phase REBOOT or VERIFY due for host `i`, or the first later one that its step has.
int nl_run_advance_host(struct nl_state *state, struct nl_run_rec *rec, uint32_t i,
                        enum nl_run_phase phase);
// Continues with host `i`, which has passed its own checks. With `may_recheck`, it may first get
// the check of another deployment.
int nl_run_complete_host(struct nl_state *state, struct nl_run_rec *rec, uint32_t i,
                         bool may_recheck);
// Stops the run if its owner may no longer start this task.
int nl_run_stop_if_denied(struct nl_state *state, struct nl_run_rec *rec,
                          const Nodelink__V1__TaskSpec *spec, const char *agent, bool *ret);

// ---- start.c ----

// Whether a deadline of the whole run has passed.
bool nl_run_is_late(const struct nl_run *run, uint64_t now_ms);
uint64_t nl_run_finish_deadline(const struct nl_run *run);
int nl_run_stop_late(struct nl_state *state, struct nl_run_rec *rec);
// Creates a task of the run. `spec` must already name the agent. Place 0 is the current hook.
int nl_run_submit(struct nl_apply *a, const struct nl_run *run, uint32_t place,
                  Nodelink__V1__RunDetail phase, Nodelink__V1__TaskSpec spec,
                  struct nl_outcome *ret);
int nl_run_start_host(struct nl_apply *a, struct nl_run_rec *rec);
int nl_run_start_ready_host(struct nl_apply *a, struct nl_run_rec *rec);
// Creates one task that waits for a reboot or verifies a host.
int nl_run_start_follow_up(struct nl_apply *a, struct nl_run_rec *rec);

// ---- hooks.c ----

void nl_run_current_hook_id(const struct nl_run *run, char out[NL_RUN_TASK_ID_SIZE]);
int nl_run_start_hook(struct nl_apply *a, struct nl_run_rec *rec, enum nl_plan_extra hook);
int nl_run_hook_ended(struct nl_apply *a, struct nl_run_rec *rec, const struct nl_task *task);
bool nl_run_after_is_due(const struct nl_run *run);
// Whether the run is ending and has parked hosts that no hook will handle; and gives them their
// results.
bool nl_run_must_release(const struct nl_run *run);
int nl_run_release_parked(struct nl_state *state, struct nl_run_rec *rec);

// ---- pick.c ----

// Whether the current step has started as many hosts as it picks.
bool nl_run_has_picked(const struct nl_run *run);
// Whether a host other than an unneeded spare still waits for its turn.
bool nl_run_has_more_to_start(const struct nl_run *run);
// Whether host `i` is not ready, and enough spares are in a better state.
bool nl_run_has_better_spare(const struct nl_state *state, const struct nl_run *run, uint32_t i);
// Whether the run may have picked another host than `i` in a history that a restore has lost. Only
// that host would remember the command, so it must not start on this one.
bool nl_run_may_have_picked(const struct nl_state *state, const struct nl_run *run, uint32_t i);
// Returns the result of host `i`, which has certainly not started the command: it is passed over if
// enough spares remain, and is a failure otherwise. Without `pick`, returns `host`.
struct nl_run_host nl_run_pass_over(const struct nl_run *run, uint32_t i, struct nl_run_host host);
int nl_run_leave_spares(struct nl_state *state, struct nl_run_rec *rec);

// ---- guards.c ----

// Whether the last run in the retry chain of this plan has left a check that did not pass.
bool nl_retry_must_check(const struct nl_state *state, const Nodelink__V1__RunPlan *plan);
// For a run that does not track unfinished hosts: whether another run in its retry chain has
// drained or changed host `i` without success.
bool nl_retry_must_finish_host(const struct nl_state *state, const struct nl_run *run, uint32_t i);

// ---- scope.c ----

// The scope of a run that the current command creates. Borrows from the plan, command and state.
Nodelink__V1__RunScope nl_run_scope(const struct nl_apply *a, const Nodelink__V1__RunPlan *plan);
// Fills RunScope.ephemeral, which starts empty. The caller frees its data. May return NL_ENOMEM.
int nl_scope_mark_ephemeral(const struct nl_state *state, const Nodelink__V1__RunPlan *plan,
                            ProtobufCBinaryData *ret);
// Returns true if host `i` was ephemeral when the run was created, and is now disconnected, deleted
// or replaced.
bool nl_host_is_gone(const struct nl_state *state, const struct nl_run *run, uint32_t i);
// Returns the agent of host `i`, or NULL if it was deleted or another host has its name.
const struct nl_agent *nl_run_host_agent(const struct nl_state *state, const struct nl_run *run,
                                         uint32_t i);
// Whether a selector of the cluster may match the agent. Terms about host facts count as matching.
bool nl_selector_may_match(const struct nl_state *state, const char *text,
                           const struct nl_agent *agent);
// Returns why `spec` must not start on this agent (REPLACED or OUT_OF_SCOPE), or NONE if it may
// start. `place` is as in TaskSpec.run_place, and `run` may be NULL.
enum nl_run_cause nl_host_problem(const struct nl_state *state, const struct nl_run *run,
                                  uint32_t place, const Nodelink__V1__TaskSpec *spec,
                                  const char *agent_id);
// Why a schedule could not use a host that it names.
Nodelink__V1__RunDetail nl_dropped_detail(const struct nl_state *state,
                                          const Nodelink__V1__RunPlan *plan, const char *agent_id);

// ---- ../failure_events.c ----

bool nl_run_host_failed(const struct nl_run *run, uint32_t i);
// Each of these stores the failure records that its event causes, if any.
int nl_record_task(struct nl_state *state, const struct nl_task *task, enum nl_run_mark mark);
int nl_record_host(struct nl_state *state, const struct nl_run *run, uint32_t i);
int nl_record_run_end(struct nl_state *state, const struct nl_run *run);
int nl_record_schedule(struct nl_state *state, const Nodelink__V1__Schedule *schedule,
                       const char *why);
int nl_record_dropped(struct nl_state *state, const Nodelink__V1__Schedule *schedule,
                      const Nodelink__V1__ScheduleFire *m);
// Reports an unfinished run's first failure, and reports the run if it is stuck. Called when the
// run's record is committed.
int nl_run_watch(const struct nl_apply *a, struct nl_run *run);

// ---- ../schedule_results.c ----

// Stores the record, and adds a due time that started no run to its recent results.
int nl_schedule_put_missed(struct nl_state *state, const Nodelink__V1__ScheduleRecord *record,
                           uint64_t due_ms);

#endif
