#include "cluster/state/runs/lock_queue.h"

#include <stdio.h>

#include "cluster/state/planted.h"
#include "cluster/state/runs/internal.h"

#define VERB(name) NODELINK__V1__LOCK_WAIT__VERB__##name

typedef Nodelink__V1__LockWaiter Waiter;

// A client asks every second. Misses are counted instead of time, so that an election or a stalled
// node costs a waiter only one of them, and a new leader continues the count.
enum { FIRST_MISS_MS = 2000, NEXT_MISS_MS = 1000, SILENCE_MAX_MS = 6000 };
enum { MISSES_MAX = 1 + (SILENCE_MAX_MS - FIRST_MISS_MS) / NEXT_MISS_MS };

// ---- queries -----------------------------------------------------------------

void nl_lock_waiter_key(const char *run_id, const char *user, char out[NL_LOCK_WAITER_KEY_SIZE]) {
    snprintf(out, NL_LOCK_WAITER_KEY_SIZE, "%s/%s", run_id, user);
}

static const Waiter *waiter_at(const struct nl_state *state, uint32_t slot) {
    return slot == NL_SLOT_NONE ? NULL
                                : (const Waiter *)nl_note_at(&state->lock_waiters, slot)->message;
}

const Waiter *nl_state_lock_waiter(const struct nl_state *state, const char *key) {
    return waiter_at(state, nl_table_find(&state->lock_waiters, key));
}

const Waiter *nl_state_lock_waiter_next(const struct nl_state *state, const Waiter *after) {
    const struct nl_table *table = &state->lock_waiters;
    if (after == NULL) {
        return waiter_at(state, nl_order_first(table, NL_ORDER_ALL, table->root));
    }
    return waiter_at(state,
                     nl_order_above(table, NL_ORDER_ALL, table->root, after->ticket, after->key));
}

uint32_t nl_lock_waiters_ahead(const struct nl_state *state, const char *lock, const char *key) {
    const Waiter *waiter = NULL;
    uint32_t n = 0;
    while (lock[0] != '\0' && (waiter = nl_state_lock_waiter_next(state, waiter)) != NULL) {
        if (strcmp(waiter->lock, lock) != 0) {
            continue;
        }
        if (strcmp(waiter->key, key) == 0) {
            return NL_PLANTED_DEFECT("waiter-overtakes") ? 0 : n;
        }
        n += waiter->active != 0;
    }
    return n;
}

bool nl_lock_waiter_is_late(const Waiter *waiter, uint64_t now_ms) {
    uint64_t since_ms = waiter->misses > 0 ? waiter->missed_ms : waiter->seen_ms;
    uint64_t wait_ms = waiter->misses > 0 ? NEXT_MISS_MS : FIRST_MISS_MS;
    return waiter->active && now_ms >= since_ms + wait_ms;
}

uint64_t nl_lock_waiter_ticket(const void *record) {
    return ((const Waiter *)record)->ticket;
}

static bool names_ok(const char *key, const char *lock) {
    return key[0] != '\0' && strlen(key) < NL_LOCK_WAITER_KEY_SIZE && lock[0] != '\0' &&
           strlen(lock) <= NL_STATE_ID_MAX;
}

bool nl_lock_waiter_ok(const struct nl_state *state, const void *record) {
    const Waiter *waiter = record;
    (void)state;
    return names_ok(waiter->key, waiter->lock) && waiter->ticket != 0;
}

// ---- changes -----------------------------------------------------------------

static int delete_waiter(struct nl_state *state, const Waiter *waiter) {
    struct nl_table *table = &state->lock_waiters;
    return nl_table_delete(state, table, nl_table_find(table, waiter->key));
}

static int store_waiter(struct nl_apply *a, const Waiter *waiter) {
    int rv = nl_note_put(a->state, &a->state->lock_waiters, &waiter->base, waiter->ticket);
    return rv == NL_OK ? nl_apply_done(a, NL_OUTCOME_OK, 0) : rv;
}

int nl_lock_taken(struct nl_state *state, const char *lock, const char *key) {
    const Waiter *next = lock[0] != '\0' ? nl_state_lock_waiter_next(state, NULL) : NULL;
    int rv = NL_OK;
    while (rv == NL_OK && next != NULL) {
        const Waiter *waiter = next;
        bool waits = strcmp(waiter->lock, lock) == 0, is_own = strcmp(waiter->key, key) == 0;
        next = waits && is_own ? NULL : nl_state_lock_waiter_next(state, waiter);
        if (waits && (is_own || !NL_PLANTED_DEFECT("overtaken-waiter-starts"))) {
            rv = delete_waiter(state, waiter);
        }
    }
    return rv;
}

int nl_lock_waiters_rewind(struct nl_state *state) {
    const Waiter *old = NULL;
    int rv = NL_OK;
    while (rv == NL_OK && (old = nl_state_lock_waiter_next(state, old)) != NULL) {
        Waiter waiter = *old;
        waiter.seen_ms = waiter.missed_ms = state->clock_ms;
        char key[NL_LOCK_WAITER_KEY_SIZE];
        snprintf(key, sizeof key, "%s", old->key);
        rv = nl_note_put(state, &state->lock_waiters, &waiter.base, waiter.ticket);
        old = nl_state_lock_waiter(state, key);
    }
    return rv;
}

static int add_waiter(struct nl_apply *a, const Nodelink__V1__LockWait *m) {
    const Waiter *other = NULL, *oldest_inactive = NULL;
    Waiter waiter = NODELINK__V1__LOCK_WAITER__INIT;
    waiter.ticket = 1;
    while ((other = nl_state_lock_waiter_next(a->state, other)) != NULL) {
        waiter.ticket = other->ticket + 1;
        if (oldest_inactive == NULL && !other->active) {
            oldest_inactive = other;
        }
    }
    if (a->state->lock_waiters.count >= NL_LOCK_WAITERS_MAX) {
        if (oldest_inactive == NULL) {
            return nl_apply_done(a, NL_OUTCOME_LIMIT, 0);
        }
        int rv = delete_waiter(a->state, oldest_inactive);
        if (rv != NL_OK) {
            return rv;
        }
    }
    waiter.key = m->key;
    waiter.lock = m->lock;
    waiter.seen_ms = a->state->clock_ms;
    waiter.active = !m->tentative;
    return store_waiter(a, &waiter);
}

static int note_absence(struct nl_apply *a, const Waiter *old, const Nodelink__V1__LockWait *m) {
    if (old == NULL || !old->active || (m->verb == VERB(MISS) && m->if_seen_ms != old->seen_ms)) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, 0);
    }
    Waiter waiter = *old;
    waiter.misses++;
    waiter.missed_ms = a->state->clock_ms;
    waiter.active = m->verb == VERB(MISS) && waiter.misses < MISSES_MAX;
    return store_waiter(a, &waiter);
}

int nl_apply_lock_wait(struct nl_apply *a, const Nodelink__V1__LockWait *m) {
    const Waiter *old = nl_state_lock_waiter(a->state, m->key);
    if (!nl_state_has(a->state, NL_FEATURE_LOCK_QUEUE)) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    if (m->verb == VERB(SUSPEND) || m->verb == VERB(MISS)) {
        return note_absence(a, old, m);
    }
    if (!names_ok(m->key, m->lock) || (m->verb != VERB(JOIN) && m->verb != VERB(RENEW))) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    if (old == NULL && m->verb == VERB(RENEW)) {
        return nl_apply_done(a, NL_OUTCOME_STALE, 0);
    }
    if (old == NULL) {
        return add_waiter(a, m);
    }
    Waiter waiter = *old;
    waiter.lock = m->lock;  // its job may have been edited
    waiter.seen_ms = a->state->clock_ms;
    waiter.active = true;
    waiter.misses = 0;
    return store_waiter(a, &waiter);
}
