// The clients of test_rollout_model.c that wait for a lock. Their runs have no host that exists, so
// they hold the lock only for a moment, and the observer sees no tasks of them.
#include <stdio.h>
#include <string.h>

#include "cluster/state/runs/guards.h"
#include "cluster/state/runs/lock_queue.h"
#include "common/base/err.h"
#include "tests/unit/state/rollout_world.h"

#define VERB(name) NODELINK__V1__LOCK_WAIT__VERB__##name

enum { ID_SIZE = 16 };

static void name_waiter(const struct waiter *waiter, char id[ID_SIZE],
                        char key[NL_LOCK_WAITER_KEY_SIZE]) {
    snprintf(id, ID_SIZE, "w%u", waiter->number);
    nl_lock_waiter_key(id, "", key);
}

static enum nl_outcome_code send_verb(struct world *w, const struct waiter *waiter,
                                      Nodelink__V1__LockWait__Verb verb) {
    Nodelink__V1__LockWait m = NODELINK__V1__LOCK_WAIT__INIT;
    char id[ID_SIZE], key[NL_LOCK_WAITER_KEY_SIZE];
    name_waiter(waiter, id, key);
    m.verb = verb;
    m.key = key;
    m.lock = LOCK;
    return fx_do(w->fx, LOCK_WAIT, &m).code;
}

static bool is_anyone_ahead(const struct world *w, size_t place) {
    for (size_t i = 0; i < place; i++) {
        if (!w->now.waiters[i].is_silent) {
            return true;
        }
    }
    return false;
}

static void overtake(struct world *w, size_t place, const char *run_id) {
    require(&w->now.observer, !is_anyone_ahead(w, place),
            "a run took the lock before one that had waited longer", run_id);
    for (size_t i = 0; i < place; i++) {
        w->now.waiters[i].was_overtaken = true;
    }
}

void note_lock_taken(struct world *w, const char *run_id) {
    overtake(w, w->now.n_waiters, run_id);
}

static void remove_waiter(struct world *w, size_t place) {
    struct waiter *at = &w->now.waiters[place];
    memmove(at, at + 1, (--w->now.n_waiters - place) * sizeof *at);
}

static void try_to_start(struct world *w, size_t place) {
    Nodelink__V1__RunCreate m = NODELINK__V1__RUN_CREATE__INIT;
    Nodelink__V1__TaskSpec spec = SPEC;
    Plan plan = PLAN;
    char id[ID_SIZE], key[NL_LOCK_WAITER_KEY_SIZE], why[NL_RUN_OBSTACLE_WHY];
    char *host = (char *)"none";
    enum nl_outcome_code code;
    name_waiter(&w->now.waiters[place], id, key);
    spec.cmd = (char *)"deploy";
    plan.spec = &spec;
    plan.agents = &host;
    plan.n_agents = 1;
    plan.lock = LOCK;
    m.run_id = id;
    m.plan = &plan;
    if (fx_do(w->fx, RUN_CREATE, &m).code == NL_OUTCOME_OK) {
        w->now.observer.seen->queued_starts += w->now.n_waiters > 1;
        overtake(w, place, id);
        remove_waiter(w, place);
        return;
    }
    assert_int_equal(nl_run_obstacle_of_waiter(w->fx->state, &plan, key, &code, why), NL_OK);
    require(&w->now.observer, is_anyone_ahead(w, place) || strstr(why, "is held by") != NULL,
            "a waiter that has gone delayed another", id);
}

static void ask_again(struct world *w, size_t place) {
    struct waiter *waiter = &w->now.waiters[place];
    bool is_refused = send_verb(w, waiter, VERB(RENEW)) == NL_OUTCOME_STALE;
    require(&w->now.observer, is_refused || !waiter->was_overtaken,
            "a waiter kept its place after a later run had started", LOCK);
    require(&w->now.observer, !is_refused || waiter->was_overtaken,
            "a waiter lost its place although no later run had started", LOCK);
    waiter->is_silent = false;
    if (is_refused) {
        w->now.observer.seen->overtaken_waiters++;
        remove_waiter(w, place);
    } else {
        try_to_start(w, place);
    }
}

static void silence(struct world *w, struct waiter *waiter) {
    send_verb(w, waiter, VERB(SUSPEND));
    waiter->is_silent = true;
}

void move_waiters(struct world *w) {
    uint32_t how = below(w, 8);
    if (how < 2 && w->now.n_waiters < WAITERS_MAX) {
        struct waiter *waiter = &w->now.waiters[w->now.n_waiters++];
        *waiter = (struct waiter){.number = ++w->versions};
        assert_int_equal(send_verb(w, waiter, VERB(JOIN)), NL_OUTCOME_OK);
    } else if (how == 2 && w->now.n_waiters > 0) {
        silence(w, &w->now.waiters[below(w, w->now.n_waiters)]);
    } else if (w->now.n_waiters > 0) {
        ask_again(w, below(w, w->now.n_waiters));
    }
}

void silence_waiters(struct world *w) {
    for (size_t i = 0; i < w->now.n_waiters; i++) {
        silence(w, &w->now.waiters[i]);
    }
}
