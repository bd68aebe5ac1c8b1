// The bounded lists of notifications that each target has.

#include <inttypes.h>
#include <stdio.h>

#include "cluster/state/notify_internal.h"
#include "common/base/text.h"

#define STATE(name) NODELINK__V1__NOTIFICATION__STATE__##name

typedef Nodelink__V1__Notification Notification;
typedef Nodelink__V1__NotifyTargetRecord Target;

enum { KEY_SIZE = NL_STATE_ACCESS_NAME_MAX + 24, ID_SIZE = 40 };

static void make_key(const char *target, enum nl_notify_list list, uint64_t sequence,
                     char out[KEY_SIZE]) {
    snprintf(out, KEY_SIZE, "%s/%c%016" PRIx64, target, (char)list, sequence);
}

bool nl_notification_is_test(const Notification *n) {
    return strcmp(n->type, NL_NOTIFY_TEST) == 0;
}

static enum nl_notify_list list_for_notification(const Notification *n) {
    bool test = nl_notification_is_test(n);
    if (n->state == STATE(PENDING)) {
        return test ? NL_NOTIFY_TESTS : NL_NOTIFY_QUEUE;
    }
    return n->state == STATE(FAILED) && !test ? NL_NOTIFY_FAILED : NL_NOTIFY_HISTORY;
}

static uint32_t *get_list_counter(Target *target, enum nl_notify_list list) {
    return list == NL_NOTIFY_FAILED    ? &target->failed
           : list == NL_NOTIFY_HISTORY ? &target->history
                                       : &target->pending;
}

// ---- queries -----------------------------------------------------------------

size_t nl_state_notifications(const struct nl_state *state, const Notification **ret) {
    const struct nl_table *table = &state->notifications;
    for (uint32_t slot = 1; ret != NULL && slot < table->next_slot; slot++) {
        if (nl_table_get(table, slot) != NULL) {
            *ret++ = (const Notification *)nl_note_at(table, slot)->message;
        }
    }
    return table->count;
}

const Notification *nl_state_notify_next(const struct nl_state *state, const char *target,
                                         enum nl_notify_list list, const Notification *after) {
    char first[KEY_SIZE];
    make_key(target, list, 0, first);
    const Notification *n = nl_state_notification_next(state, after != NULL ? after->key : first);
    return n != NULL && strcmp(n->target, target) == 0 && list_for_notification(n) == list ? n
                                                                                           : NULL;
}

const Notification *nl_notify_queued(const struct nl_state *state, const char *target,
                                     uint64_t sequence) {
    char key[KEY_SIZE];
    make_key(target, NL_NOTIFY_QUEUE, sequence, key);
    return nl_state_notification(state, key);
}

// Returns true while the notification is held back to collect more events. A due time beyond the
// longest wait is ignored, because it was set before the clock was turned back.
bool nl_notification_collects(const Notification *n, uint64_t now_ms) {
    return now_ms < n->due_ms && n->due_ms - now_ms <= NL_NOTIFY_WAIT_MAX_MS;
}

struct nl_notify_counts nl_state_notify_counts(const struct nl_state *state) {
    struct nl_notify_counts counts = {0};
    const Target *target = nl_state_target_next(state, NULL);
    for (; target != NULL; target = nl_state_target_next(state, target->name)) {
        counts.targets++;
        counts.targets_failing += target->error[0] != '\0';
        counts.pending += target->pending;
        counts.failed += target->failed;
    }
    return counts;
}

bool nl_notification_ok(const struct nl_state *state, const void *record) {
    const Notification *n = record;
    const Target *target = nl_state_target(state, n->target);
    char key[KEY_SIZE];
    make_key(n->target, list_for_notification(n), n->sequence, key);
    return target != NULL && n->sequence > 0 && n->sequence <= target->sequence &&
           strcmp(key, n->key) == 0 && nl_text_id_ok(n->id) && n->state >= STATE(PENDING) &&
           n->state <= STATE(FAILED) && n->n_agents <= NL_NOTIFY_NAMES_MAX &&
           (n->n_causes == 0 || n->n_causes == n->n_agents) &&
           n->n_others <= NL_NOTIFY_OTHERS_MAX &&
           (n->n_outputs == 0 || n->n_outputs == n->n_agents) &&
           nl_notification_output_bytes(n) <= NL_NOTIFY_OUTPUT_MAX;
}

// ---- changes -----------------------------------------------------------------

int nl_target_put(struct nl_state *state, const Target *target) {
    return nl_note_put(state, &state->notify_targets, &target->base, 0);
}

int nl_notify_delete(struct nl_state *state, Target *target, const Notification *n) {
    --*get_list_counter(target, list_for_notification(n));
    return nl_table_delete(state, &state->notifications,
                           nl_table_find(&state->notifications, n->key));
}

static int trim_list(struct nl_state *state, Target *target, enum nl_notify_list list,
                     uint32_t max) {
    const Notification *oldest = *get_list_counter(target, list) > max
                                     ? nl_state_notify_next(state, target->name, list, NULL)
                                     : NULL;
    return oldest != NULL ? nl_notify_delete(state, target, oldest) : NL_OK;
}

int nl_notify_store(struct nl_state *state, Target *target, const Notification *n) {
    const Notification *old = nl_state_notification(state, n->key);
    Notification copy = *n;
    char key[KEY_SIZE];
    make_key(target->name, list_for_notification(n), n->sequence, key);
    copy.key = key;
    bool moves = strcmp(key, n->key) != 0;
    *get_list_counter(target, list_for_notification(n)) += moves;
    int rv = nl_note_put(state, &state->notifications, &copy.base, 0);
    rv = rv == NL_OK && moves && old != NULL ? nl_notify_delete(state, target, old) : rv;
    rv = rv == NL_OK ? trim_list(state, target, NL_NOTIFY_FAILED, NL_NOTIFY_FAILED_MAX) : rv;
    return rv == NL_OK ? trim_list(state, target, NL_NOTIFY_HISTORY, NL_NOTIFY_HISTORY_MAX) : rv;
}

int nl_notify_fail(struct nl_state *state, Target *target, const Notification *n, const char *why) {
    Notification failed = *n;
    failed.state = STATE(FAILED);
    failed.error = (char *)(uintptr_t)why;
    failed.finished_ms = state->clock_ms;
    failed.due_ms = 0;
    failed.sending = false;
    target->failed_total += !nl_notification_is_test(n);
    return nl_notify_store(state, target, &failed);
}

// Builds a notification id. It includes the time, so that it stays unique after a restore reuses
// sequence numbers.
static void make_id(const struct nl_state *state, const Target *target, char out[ID_SIZE]) {
    char text[KEY_SIZE + 64];
    snprintf(text, sizeof text, "%s/%" PRIu64 "/%" PRIu64 "/%" PRIu64, target->name, target->salt,
             target->sequence, state->clock_ms);
    struct nl_sum hash = nl_hash_bytes(text, strlen(text));
    snprintf(out, ID_SIZE, "msg_%016" PRIx64 "%016" PRIx64, hash.hi, hash.lo);
}

int nl_notify_add(struct nl_state *state, Target *target, const Notification *event) {
    const Notification *oldest = nl_state_notify_next(state, target->name, NL_NOTIFY_QUEUE, NULL);
    // Never evict a notification that is being sent, because its result is still pending.
    if (oldest != NULL && oldest->sending) {
        oldest = nl_state_notify_next(state, target->name, NL_NOTIFY_QUEUE, oldest);
    }
    Notification n = *event;
    char id[ID_SIZE], *outputs[NL_NOTIFY_NAMES_MAX];
    nl_notify_limit_outputs(state, target->name, &n, outputs);
    n.sequence = ++target->sequence;
    make_id(state, target, id);
    n.id = event->id[0] != '\0' ? event->id : id;
    n.target = target->name;
    n.state = STATE(PENDING);
    n.created_ms = n.queued_ms = state->clock_ms;
    int rv = NL_OK;
    if (target->pending >= NL_NOTIFY_PENDING_MAX && oldest != NULL &&
        !nl_notification_is_test(event)) {
        rv = nl_notify_fail(state, target, oldest, "the target's queue was full");
    }
    return rv == NL_OK ? nl_notify_store(state, target, &n) : rv;
}
