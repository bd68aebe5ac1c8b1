// Reports that schedules have stopped starting runs although nobody paused them, where no due time
// fails: a hold, a blocked schedule, and a removed job. Each cause is reported once.

#include <stdio.h>

#include "cluster/state/notify_internal.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/proto/runs.h"

typedef Nodelink__V1__Notification Notification;
typedef Nodelink__V1__NotifyTargetRecord Target;
typedef Nodelink__V1__ScheduleRecord Record;

enum { REASON_SIZE = 1024, NAMES_SHOWN = 5 };

static const Record *schedule_at(const struct nl_state *state, uint32_t slot) {
    const struct nl_table *table = &state->schedules;
    return nl_table_get(table, slot) != NULL ? (const Record *)nl_note_at(table, slot)->message
                                             : NULL;
}

static bool names_target(const Nodelink__V1__Notify *notify, const char *target) {
    for (size_t i = 0; notify != NULL && i < notify->n_targets; i++) {
        if (strcmp(notify->targets[i], target) == 0) {
            return true;
        }
    }
    return false;
}

bool nl_state_target_watches_schedules(const struct nl_state *state, const Target *target) {
    bool watches = target->target->watch_nodes;
    for (uint32_t slot = 1; !watches && slot < state->schedules.next_slot; slot++) {
        const Record *record = schedule_at(state, slot);
        watches = record != NULL && !record->paused &&
                  names_target(nl_state_schedule_notify(state, record), target->name);
    }
    return watches;
}

// ---- holds -------------------------------------------------------------------

static void append(char reason[REASON_SIZE], const char *text) {
    size_t len = strlen(reason);
    snprintf(reason + len, REASON_SIZE - len, "%s", text);
}

// Appends the target's schedules that are on hold, and returns their number.
static size_t append_held_schedules(const struct nl_state *state, const char *target,
                                    char reason[REASON_SIZE]) {
    const Record *record = NULL;
    char more[48];
    size_t n = 0;
    while ((record = nl_state_schedule_next(state, record)) != NULL) {
        if (record->held && names_target(nl_state_schedule_notify(state, record), target) &&
            n++ < NAMES_SHOWN) {
            append(reason, n == 1 ? ", including " : ", ");
            append(reason, record->name);
        }
    }
    if (n > NAMES_SHOWN) {
        snprintf(more, sizeof more, " and %zu more", n - NAMES_SHOWN);
        append(reason, more);
    }
    return n;
}

static bool has_held_run(const struct nl_state *state, const char *target) {
    const struct nl_run *run = NULL;
    while ((run = nl_state_run_open_next(state, run)) != NULL) {
        if (run->held && names_target(nl_run_notify(state, run), target)) {
            return true;
        }
    }
    return false;
}

static bool has_held_task(const struct nl_state *state, const struct nl_agent *agent,
                          const char *target) {
    const struct nl_task *task = NULL;
    while ((task = nl_state_agent_task_next(state, agent, task)) != NULL) {
        const struct nl_run *run = task->held ? nl_state_run(state, task->spec->run) : NULL;
        if (run != NULL && names_target(nl_run_notify(state, run), target)) {
            return true;
        }
    }
    return false;
}

static int queue_hold_event(struct nl_state *state, const Target *old, bool started,
                            const char *reason) {
    Notification event = NODELINK__V1__NOTIFICATION__INIT;
    Target target = *old;
    event.type = nl_message_text(started ? NL_NOTIFY_HOLD_STARTED : NL_NOTIFY_HOLD_RELEASED);
    event.reason = nl_message_text(reason);
    target.hold_reported = started;
    int rv = nl_notify_add(state, &target, &event);
    return rv == NL_OK ? nl_target_put(state, &target) : rv;
}

// `agent` is the only one whose work is on hold, or NULL if all work is.
static int report_hold_to(struct nl_state *state, const Target *target, const char *cause,
                          const struct nl_agent *agent) {
    char reason[REASON_SIZE];
    bool affected;
    if (agent != NULL) {
        snprintf(reason, sizeof reason, "The waiting tasks of agent %s are on hold", agent->id);
        affected = has_held_task(state, agent, target->name);
    } else {
        snprintf(reason, sizeof reason, "All runs and schedules are on hold");
        affected = append_held_schedules(state, target->name, reason) > 0 ||
                   has_held_run(state, target->name);
    }
    if (!affected && !target->target->watch_nodes) {
        return NL_OK;
    }
    append(reason, cause);
    append(reason, ". Next: review nodelink hold list, then run nodelink hold release");
    return queue_hold_event(state, target, true, reason);
}

// Copies the name of the next target to `name`, because storing a target replaces its record.
static const Target *next_target(const struct nl_state *state, char name[NL_STATE_ID_MAX + 1]) {
    const Target *target = nl_state_target_next(state, name[0] != '\0' ? name : NULL);
    snprintf(name, NL_STATE_ID_MAX + 1, "%s", target != NULL ? target->name : "");
    return target;
}

int nl_notify_reverted(struct nl_state *state, const struct nl_agent *agent) {
    static const char CAUSE[] =
        ", because the nodes appear to have been reverted to older data, such as a VM snapshot";
    char name[NL_STATE_ID_MAX + 1] = "";
    const Target *target;
    int rv = NL_OK;
    while (rv == NL_OK && nl_state_has(state, NL_FEATURE_NOTIFY_STOPS) &&
           (target = next_target(state, name)) != NULL) {
        rv = report_hold_to(state, target, CAUSE, agent);
    }
    return rv;
}

int nl_notify_restored(struct nl_state *state) {
    char name[NL_STATE_ID_MAX + 1] = "";
    const Target *target;
    int rv = NL_OK;
    while (rv == NL_OK && nl_state_has(state, NL_FEATURE_NOTIFY_STOPS) &&
           (target = next_target(state, name)) != NULL) {
        if (target->held && !target->hold_reported) {
            rv = report_hold_to(state, target, ", because the cluster was restored or recovered",
                                NULL);
        }
    }
    return rv;
}

int nl_notify_released(struct nl_state *state) {
    char name[NL_STATE_ID_MAX + 1] = "";
    const Target *target;
    int rv = NL_OK;
    while (rv == NL_OK && (target = next_target(state, name)) != NULL) {
        if (target->hold_reported) {
            rv = queue_hold_event(state, target, false,
                                  "The hold was released, so tasks, runs and schedules continue");
        }
    }
    return rv;
}

// ---- blocked schedules -------------------------------------------------------

// Searches from the schedule's own slot, so that a pass over all schedules takes linear time.
static bool blocks_another(const struct nl_state *state, const Record *record) {
    uint32_t own = nl_table_find(&state->schedules, record->name);
    uint32_t slots = state->schedules.next_slot - 1;
    for (uint32_t i = 1; i < slots; i++) {
        const Record *other = schedule_at(state, (own - 1 + i) % slots + 1);
        if (other != NULL && strcmp(other->blocked, record->blocked) == 0) {
            return true;
        }
    }
    return false;
}

// Tells the targets that watch nodes when a cause blocks its first schedule or frees its last.
static int report_cluster_cause(struct nl_state *state, const Record *record, bool blocks) {
    Notification event = NODELINK__V1__NOTIFICATION__INIT;
    char reason[REASON_SIZE];
    if (!record->blocked_by_cluster || blocks_another(state, record)) {
        return NL_OK;
    }
    if (blocks) {
        snprintf(reason, sizeof reason, "Schedule %s cannot start, and others may follow: %s",
                 record->name, record->blocked);
    } else {
        snprintf(reason, sizeof reason, "No schedule is blocked any more by this cause: %.*s",
                 (int)strcspn(record->blocked, ";"), record->blocked);
    }
    nl_text_utf8_mend(reason);
    event.type =
        nl_message_text(blocks ? NL_NOTIFY_SCHEDULER_BLOCKED : NL_NOTIFY_SCHEDULER_RECOVERED);
    event.reason = reason;
    return nl_notify_node_watchers(state, &event);
}

int nl_notify_blocked(struct nl_state *state, const Record *old, Record *record) {
    const char *before = old != NULL ? old->blocked : "";
    const char *now = record != NULL ? record->blocked : "";
    if (strcmp(before, now) == 0) {
        return NL_OK;
    }
    int rv = before[0] != '\0' ? report_cluster_cause(state, old, false) : NL_OK;
    if (rv != NL_OK || now[0] == '\0') {
        return rv;
    }
    rv = nl_notify_schedule_stopped(state, record, now);
    return rv == NL_OK ? report_cluster_cause(state, record, true) : rv;
}

// ---- removed jobs ------------------------------------------------------------

int nl_notify_job_removal(struct nl_state *state, const char *job) {
    char reason[REASON_SIZE];
    int rv = NL_OK;
    if (!nl_state_has(state, NL_FEATURE_NOTIFY_STOPS) || nl_state_job(state, job) == NULL) {
        return NL_OK;
    }
    snprintf(reason, sizeof reason,
             "its job %s was removed, so it starts no more runs; set the job again, or remove the "
             "schedule",
             job);
    for (uint32_t slot = 1; rv == NL_OK && slot < state->schedules.next_slot; slot++) {
        const Record *old = schedule_at(state, slot);
        if (old == NULL || old->schedule->plan->notify != NULL || (old->paused && !old->held) ||
            nl_schedule_is_over(old) || strcmp(old->schedule->plan->spec->job, job) != 0 ||
            nl_state_schedule_notify(state, old) == NULL) {
            continue;
        }
        Record record = *old;
        rv = nl_notify_schedule_stopped(state, &record, reason);
        rv = rv == NL_OK ? nl_schedule_put(state, &record) : rv;
    }
    return rv;
}
