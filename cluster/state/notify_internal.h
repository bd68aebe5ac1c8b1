// Declarations shared by the files in cluster/state that queue notifications. Every int result is
// NL_OK or NL_ENOMEM.
#ifndef NODELINK_CLUSTER_STATE_NOTIFY_INTERNAL_H
#define NODELINK_CLUSTER_STATE_NOTIFY_INTERNAL_H

#include "cluster/state/internal.h"
#include "cluster/state/notify.h"

// ---- notify_queue.c ----
//
// `target` is a copy of the stored record. These functions update its counters, and the caller
// stores it afterwards with nl_target_put.

int nl_target_put(struct nl_state *state, const Nodelink__V1__NotifyTargetRecord *target);
// Queues a copy of the event. It gets an id unless it has one.
int nl_notify_add(struct nl_state *state, Nodelink__V1__NotifyTargetRecord *target,
                  const Nodelink__V1__Notification *event);
// Replaces the stored notification with key n->key, and moves it to the list for its state.
int nl_notify_store(struct nl_state *state, Nodelink__V1__NotifyTargetRecord *target,
                    const Nodelink__V1__Notification *n);
// Marks a pending notification as failed, with no further attempts.
int nl_notify_fail(struct nl_state *state, Nodelink__V1__NotifyTargetRecord *target,
                   const Nodelink__V1__Notification *n, const char *why);
int nl_notify_delete(struct nl_state *state, Nodelink__V1__NotifyTargetRecord *target,
                     const Nodelink__V1__Notification *n);
// The notification with this sequence number in the target's queue, or NULL.
const Nodelink__V1__Notification *nl_notify_queued(const struct nl_state *state, const char *target,
                                                   uint64_t sequence);
bool nl_notification_is_test(const Nodelink__V1__Notification *n);

// ---- notify_groups.c ----

// Like nl_notify_add, for an event of a run or schedule. The event may be merged into a waiting
// chat message.
int nl_notify_add_grouped(struct nl_state *state, Nodelink__V1__NotifyTargetRecord *target,
                          const Nodelink__V1__Notification *event);
// Returns the time at which a message that starts collecting events now is due.
uint64_t nl_notify_due_ms(const struct nl_state *state,
                          const Nodelink__V1__NotifyTargetRecord *target);

// ---- notify_output.c ----

// Whether notifications about this run may include output now.
bool nl_run_notifies_output(const struct nl_state *state, const struct nl_run *run);
struct nl_notify_outputs {
    char *list[NL_NOTIFY_NAMES_MAX];
    char text[NL_NOTIFY_OUTPUT_MAX + NL_NOTIFY_NAMES_MAX];
};
// Sets event->outputs. `tasks` has the task of each of event->agents, or NULL.
int nl_notify_set_outputs(const struct nl_state *state, const struct nl_run *run,
                          const struct nl_task *const *tasks, Nodelink__V1__Notification *event,
                          struct nl_notify_outputs *storage);
// Replaces the output of a new notification with a note if the target already stores too much.
void nl_notify_limit_outputs(const struct nl_state *state, const char *target,
                             Nodelink__V1__Notification *n, char *storage[NL_NOTIFY_NAMES_MAX]);
size_t nl_notification_output_bytes(const Nodelink__V1__Notification *n);

// ---- notify_events.c ----

// Describes in a few words why host `i` did not succeed. The result may point to `out`.
enum { NL_NOTIFY_CAUSE_SIZE = 48 };
const char *nl_describe_host_failure(const struct nl_state *state, const struct nl_run *run,
                                     uint32_t i, char out[NL_NOTIFY_CAUSE_SIZE]);
// These report a schedule's failure or success. `record` is a copy of the schedule's record that
// contains the new result, and the caller stores it afterwards. `run` may be NULL.
int nl_notify_schedule_failed(struct nl_state *state, Nodelink__V1__ScheduleRecord *record,
                              const struct nl_run *run, const char *why);
int nl_notify_schedule_succeeded(struct nl_state *state, Nodelink__V1__ScheduleRecord *record,
                                 const struct nl_run *run);
// Reports that a schedule starts no more runs. `notify->after` does not apply, because no further
// failures will be counted.
int nl_notify_schedule_stopped(struct nl_state *state, Nodelink__V1__ScheduleRecord *record,
                               const char *why);
int nl_notify_run_ended(struct nl_state *state, const struct nl_run *run);
// Returns the notification settings that apply to the run now, or NULL.
const Nodelink__V1__Notify *nl_run_notify(const struct nl_state *state, const struct nl_run *run);
// Reports that an unfinished run has failures, or that it is stuck.
int nl_notify_run_open(struct nl_state *state, const struct nl_run *run, bool stuck);
// Reports that an agent was lost or has returned. Called when the agent's record is committed,
// before it is hashed.
int nl_notify_agent(struct nl_state *state, struct nl_agent *agent);
enum nl_node_change { NL_NODE_LOST, NL_NODE_RECOVERED, NL_NODE_REMOVED };
int nl_notify_node(struct nl_state *state, const struct nl_node *node, enum nl_node_change change);
int nl_notify_node_watchers(struct nl_state *state, const Nodelink__V1__Notification *event);
// Reports an event about the node's backups or certificates.
int nl_notify_node_health(struct nl_state *state, const struct nl_node *node, const char *type,
                          const char *reason);

// ---- notify_stops.c ----

// Reports the hold after a revert, of one agent's tasks or, if `agent` is NULL, of all work.
int nl_notify_reverted(struct nl_state *state, const struct nl_agent *agent);
// Reports the hold after a restore or recovery to the targets that have not been told yet.
int nl_notify_restored(struct nl_state *state);
int nl_notify_released(struct nl_state *state);
// Reports a change of ScheduleRecord.blocked, before `record` replaces `old`. Either may be NULL.
int nl_notify_blocked(struct nl_state *state, const Nodelink__V1__ScheduleRecord *old,
                      Nodelink__V1__ScheduleRecord *record);
// Reports the schedules that lose their notification targets together with their job. Call it
// before the job is removed.
int nl_notify_job_removal(struct nl_state *state, const char *job);

// ---- apply_notify.c ----

int nl_targets_hold(struct nl_state *state, bool held);
uint64_t nl_targets_held(const struct nl_state *state, nl_held_cb each, void *user);

// ---- schedule_results.c ----

// Returns the schedule that started the run, or NULL if there was none or it has been removed.
const Nodelink__V1__ScheduleRecord *nl_run_schedule(const struct nl_state *state,
                                                    const struct nl_run *run);
// Returns how many hosts the run's schedule names but could not use.
uint32_t nl_run_dropped(const struct nl_run *run);
// Writes why a finished run did not succeed. Returns false if it succeeded.
bool nl_run_problem(const struct nl_run *run, char out[NL_SCHEDULE_WHY]);

#endif
