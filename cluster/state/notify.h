// Notification targets and their queues.
//
// The command that causes an event also queues its notifications, so no change of leader can lose
// one. The leader delivers them (server/notify) and records each attempt with NotifyAttempt.
#ifndef NODELINK_CLUSTER_STATE_NOTIFY_H
#define NODELINK_CLUSTER_STATE_NOTIFY_H

#include "cluster/state/state.h"

enum {
    NL_NOTIFY_TARGETS_MAX = 64,
    // For each target. Beyond these limits the oldest notification fails or is deleted.
    NL_NOTIFY_PENDING_MAX = 1000,
    NL_NOTIFY_FAILED_MAX = 1000,
    NL_NOTIFY_HISTORY_MAX = 20,
    NL_NOTIFY_TESTS_MAX = 8,   // further tests are refused
    NL_NOTIFY_NAMES_MAX = 20,  // agents that one notification names
    NL_NOTIFY_REJECTIONS_MAX = 8,
    NL_NOTIFY_OTHERS_MAX = 200,  // of Notification.others
    // Bytes of output: of one host, of one notification, and of a target's undelivered ones.
    NL_NOTIFY_OUTPUT_HOST_MAX = 2048,
    NL_NOTIFY_OUTPUT_MAX = 8192,
    NL_NOTIFY_OUTPUT_TARGET_MAX = 512 << 10,
    NL_NOTIFY_FAILING_MS = 10000,  // a run that ends this soon after a failure sends one message
    NL_NOTIFY_STUCK_MS = 3600000,
    NL_NOTIFY_EXPIRY_MS = 86400000,
    NL_NOTIFY_GROUP_WAIT_MS = 10000,
    NL_NOTIFY_WAIT_MAX_MS = 3600000,  // of group_wait_ms, and between two attempts
};

// Notification.type
#define NL_NOTIFY_SCHEDULE_FAILED "schedule.failed"
#define NL_NOTIFY_SCHEDULE_RECOVERED "schedule.recovered"
#define NL_NOTIFY_RUN_FAILED "run.failed"
#define NL_NOTIFY_RUN_RECOVERED "run.recovered"
#define NL_NOTIFY_SCHEDULE_FAILING "schedule.failing"
#define NL_NOTIFY_SCHEDULE_STUCK "schedule.stuck"
#define NL_NOTIFY_RUN_FAILING "run.failing"
#define NL_NOTIFY_RUN_STUCK "run.stuck"
#define NL_NOTIFY_AGENT_LOST "agent.lost"
#define NL_NOTIFY_AGENT_RECOVERED "agent.recovered"
#define NL_NOTIFY_NODE_LOST "node.lost"
#define NL_NOTIFY_NODE_RECOVERED "node.recovered"
#define NL_NOTIFY_BACKUP_FAILED "backup.failed"
#define NL_NOTIFY_BACKUP_RECOVERED "backup.recovered"
#define NL_NOTIFY_CERTIFICATE_EXPIRING "certificate.expiring"
#define NL_NOTIFY_CERTIFICATE_RENEWED "certificate.renewed"
#define NL_NOTIFY_HOLD_STARTED "hold.started"
#define NL_NOTIFY_HOLD_RELEASED "hold.released"
#define NL_NOTIFY_SCHEDULER_BLOCKED "scheduler.blocked"
#define NL_NOTIFY_SCHEDULER_RECOVERED "scheduler.recovered"
#define NL_NOTIFY_TEST "test"

// A notification is on one of its target's lists. Its key is "TARGET/" followed by the letter of
// the list and its sequence number, so each list is a sorted range of the table.
enum nl_notify_list {
    NL_NOTIFY_TESTS = 't',  // pending tests, which are sent first and only once
    NL_NOTIFY_QUEUE = 'q',
    NL_NOTIFY_FAILED = 'f',
    NL_NOTIFY_HISTORY = 'h',  // delivered notifications and finished tests
};

NL_STATE_NAMED(target, NotifyTargetRecord, notify_target_record)
NL_STATE_NAMED(notification, Notification, notification)

// Writes all notifications to `ret`, in no particular order, unless it is NULL. Returns their
// number.
size_t nl_state_notifications(const struct nl_state *state, const Nodelink__V1__Notification **ret);
// Iterates over one list, oldest first. Pass NULL to start. Returns NULL at the end.
const Nodelink__V1__Notification *nl_state_notify_next(const struct nl_state *state,
                                                       const char *target, enum nl_notify_list list,
                                                       const Nodelink__V1__Notification *after);
// Whether the notification is still collecting events and must not be sent yet.
bool nl_notification_collects(const Nodelink__V1__Notification *n, uint64_t now_ms);
// Whether the notification may be sent while its target is on hold.
bool nl_notification_passes_hold(const Nodelink__V1__NotifyTargetRecord *target,
                                 const Nodelink__V1__Notification *n);
// The notification settings of a job with rules, or else of its first step that has some; or NULL.
const Nodelink__V1__Notify *nl_state_job_notify(const struct nl_state *state,
                                                const Nodelink__V1__JobSet *job);
// The notification settings of a schedule, which may be those of its job; or NULL.
const Nodelink__V1__Notify *nl_state_schedule_notify(const struct nl_state *state,
                                                     const Nodelink__V1__ScheduleRecord *record);
// Whether the target watches the nodes, or is notified by a schedule that is not paused.
bool nl_state_target_watches_schedules(const struct nl_state *state,
                                       const Nodelink__V1__NotifyTargetRecord *target);
// The name of a schedule or job that notifies this target, or NULL. *ret_kind tells which.
const char *nl_state_target_user(const struct nl_state *state, const char *target,
                                 const char **ret_kind);

struct nl_notify_counts {
    uint32_t targets, targets_failing, pending, failed;
};
struct nl_notify_counts nl_state_notify_counts(const struct nl_state *state);

#endif
