// The queue of clients that wait for a lock. README.md has the rules.
#ifndef NODELINK_CLUSTER_STATE_RUNS_LOCK_QUEUE_H
#define NODELINK_CLUSTER_STATE_RUNS_LOCK_QUEUE_H

#include "cluster/state/state.h"

enum {
    NL_LOCK_WAITERS_MAX = 1000,  // for all locks together
    NL_LOCK_WAITER_KEY_SIZE = NL_STATE_ID_MAX + NL_STATE_USER_NAME_MAX + 2,
};

void nl_lock_waiter_key(const char *run_id, const char *user, char out[NL_LOCK_WAITER_KEY_SIZE]);
// NULL: there is no such waiter.
const Nodelink__V1__LockWaiter *nl_state_lock_waiter(const struct nl_state *state, const char *key);
// The waiters of all locks, in the order of their arrival. NULL begins and ends.
const Nodelink__V1__LockWaiter *nl_state_lock_waiter_next(const struct nl_state *state,
                                                          const Nodelink__V1__LockWaiter *after);
// Whether the leader should propose a MISS for the waiter.
bool nl_lock_waiter_is_late(const Nodelink__V1__LockWaiter *waiter, uint64_t now_ms);
// Counts the active waiters that come before the one with this key, which need not exist.
uint32_t nl_lock_waiters_ahead(const struct nl_state *state, const char *lock, const char *key);

uint64_t nl_lock_waiter_ticket(const void *record);  // the sort key, for registry.h

// For cluster/state: the run with this key has taken the lock. Deletes its waiter, and the waiters
// that it has overtaken. May return NL_ENOMEM.
int nl_lock_taken(struct nl_state *state, const char *lock, const char *key);
// After the clock was set back: counts each silence from now. May return NL_ENOMEM.
int nl_lock_waiters_rewind(struct nl_state *state);

#endif
