// A finished run is kept by the same rules as its tasks: failures for longer than successes, and
// the largest schedule or user gives way first.
//
// A retry must outlive the earlier runs of its chain. Otherwise another retry of those would repeat
// the hosts that it has fixed. Retries are therefore kept as long as failures. So is a later run
// of a deployment that has failed, because a retry must be refused if it would undo that run.
#include "cluster/state/runs/retention.h"

#include "cluster/state/orphans.h"
#include "cluster/state/planted.h"
#include "cluster/state/runs/guards.h"
#include "cluster/state/runs/internal.h"
#include "cluster/state/runs/kept.h"

// One pass over all runs removes this part of the largest share, so that its cost is spread out.
enum { EVICTED_PART = 100 };

static uint32_t next_finished(const struct nl_state *state, uint32_t slot) {
    return slot == NL_SLOT_NONE ? nl_order_first(&state->runs, NL_ORDER_LIFE, state->runs_over)
                                : nl_order_next(&state->runs, NL_ORDER_LIFE, slot);
}

bool nl_run_is_unsuccessful(const struct nl_run *run) {
    uint32_t succeeded = run->n[NL_RUN_SUCCEEDED];
    return run->state != NL_RUN_ENDED || succeeded == 0 || run->busy > 0 ||
           succeeded + run->n[NL_RUN_SKIPPED] < run->plan->n_agents ||
           (run->scope != NULL && run->scope->dropped_count > 0);
}

static bool counts_as_failure(const struct nl_run *run) {
    return nl_run_is_unsuccessful(run) || run->plan->retry_of[0] != '\0' ||
           run->plan->follows_failure;
}

// ---- by age ------------------------------------------------------------------

static bool outlives_successes(const struct nl_state *state, const struct nl_run *run,
                               const Nodelink__V1__TaskPrune *m) {
    if (!nl_state_has(state, NL_FEATURE_RUN_RETENTION) || !counts_as_failure(run) ||
        NL_PLANTED_DEFECT("run-expires-before-failure")) {
        return false;
    }
    // The first run may stay longer because a schedule keeps it, or because of an orphan.
    const struct nl_run *first = nl_run_first_of_chain(state, run);
    return (m->failed_before_ms != 0 && run->finished_ms >= m->failed_before_ms) ||
           (first != NULL && first != run);
}

// Searches from `slot` on, in the order of end times.
static uint32_t find_expired(const struct nl_state *state, const Nodelink__V1__TaskPrune *m,
                             uint32_t slot) {
    while ((slot = nl_orphans_skip_runs(state, slot)) != NL_SLOT_NONE) {
        const struct nl_run *run = &nl_run_at(state, slot)->run;
        if (run->finished_ms >= m->finished_before_ms) {
            return NL_SLOT_NONE;
        }
        if (!outlives_successes(state, run, m)) {
            break;
        }
        slot = next_finished(state, slot);
    }
    return slot;
}

const struct nl_run *nl_state_prunes_run(const struct nl_state *state,
                                         const Nodelink__V1__TaskPrune *m) {
    uint32_t slot = find_expired(state, m, next_finished(state, NL_SLOT_NONE));
    return slot != NL_SLOT_NONE ? &nl_run_at(state, slot)->run : NULL;
}

int nl_runs_prune(struct nl_state *state, const Nodelink__V1__TaskPrune *m, uint32_t limit,
                  uint32_t *gone) {
    uint32_t next = next_finished(state, NL_SLOT_NONE);
    int rv = NL_OK;
    for (; rv == NL_OK && *gone < limit; ++*gone) {
        uint32_t slot = find_expired(state, m, next);
        if (slot == NL_SLOT_NONE) {
            break;
        }
        next = next_finished(state, slot);
        rv = nl_run_remove(state, slot);
    }
    return rv;
}

// ---- by share ----------------------------------------------------------------

struct share {
    uint64_t producer, size;
    uint32_t runs, successes;
};

static int compare_producers(const void *a, const void *b) {
    const struct share *x = a, *y = b;
    return (x->producer > y->producer) - (x->producer < y->producer);
}

// Leaves *ret empty if every finished run has a command that may still be running.
static int find_largest_share(const struct nl_state *state, bool by_bytes, struct share *ret) {
    struct share *shares = calloc(state->runs.count, sizeof *shares), sum = {0};
    size_t n = 0;
    if (shares == NULL) {
        return NL_ENOMEM;
    }
    for (uint32_t slot = NL_SLOT_NONE; (slot = next_finished(state, slot)) != NL_SLOT_NONE;) {
        const struct nl_run_rec *rec = nl_run_at(state, slot);
        if (!nl_run_may_have_orphan(state, &rec->run)) {
            shares[n++] = (struct share){rec->producer, by_bytes ? rec->plan_bytes : 1, 1,
                                         !counts_as_failure(&rec->run)};
        }
    }
    qsort(shares, n, sizeof *shares, compare_producers);
    for (size_t i = 0; i < n; i++) {
        if (i == 0 || shares[i].producer != sum.producer) {
            sum = (struct share){.producer = shares[i].producer};
        }
        sum.size += shares[i].size;
        sum.runs++;
        sum.successes += shares[i].successes;
        if (sum.size > ret->size) {
            *ret = sum;
        }
    }
    free(shares);
    return NL_OK;
}

// Returns the slot of the oldest run in the retry chain of `run` that can be removed.
static uint32_t find_oldest_of_chain(const struct nl_state *state, const struct nl_run *run) {
    uint32_t oldest = nl_table_find(&state->runs, run->id);
    for (const struct nl_run *other = run; (other = nl_run_chain_next(state, run, other));) {
        uint32_t slot = nl_table_find(&state->runs, other->id);
        if (other->finished_ms != 0 && !nl_table_link(&state->runs, slot)->kept) {
            oldest = slot;
        }
    }
    return oldest;
}

// Successes are removed first, until failures make up half of the share.
static int shrink_share(struct nl_state *state, const struct share *share) {
    bool only_successes = 2 * share->successes > share->runs;
    uint32_t left = 1 + share->runs / EVICTED_PART, next = next_finished(state, NL_SLOT_NONE);
    int rv = NL_OK;
    while (rv == NL_OK && left > 0 && next != NL_SLOT_NONE) {
        uint32_t slot = next;
        const struct nl_run_rec *rec = nl_run_at(state, slot);
        next = next_finished(state, slot);
        if (rec->producer != share->producer || nl_run_may_have_orphan(state, &rec->run) ||
            (only_successes && counts_as_failure(&rec->run))) {
            continue;
        }
        if (rec->run.plan->retry_of[0] != '\0') {
            return nl_run_remove(state, find_oldest_of_chain(state, &rec->run));
        }
        rv = nl_run_remove(state, slot);
        left--;
    }
    return rv;
}

static int evict(struct nl_state *state) {
    struct share share = {0};
    if (nl_kept_must_give_way(state)) {
        return nl_kept_evict(state);
    }
    // Orphans protect only a limited number of runs, so that the others still have room.
    uint32_t oldest = nl_orphans_run_to_evict(state);
    int rv = NL_OK;
    if (nl_state_has(state, NL_FEATURE_RUN_RETENTION) &&
        !nl_run_may_have_orphan(state, &nl_run_at(state, oldest)->run)) {
        rv = find_largest_share(state, state->runs.count < NL_STATE_RUNS_MAX, &share);
    }
    if (rv != NL_OK) {
        return rv;
    }
    return share.runs > 0 ? shrink_share(state, &share) : nl_run_remove(state, oldest);
}

int nl_runs_make_room(struct nl_state *state, size_t bytes, bool *ret) {
    int rv = NL_OK;
    for (;;) {
        *ret = state->runs.count < NL_STATE_RUNS_MAX &&
               state->runs_bytes + bytes <= NL_STATE_RUNS_BYTES_MAX;
        if (*ret || (state->runs_over == NL_SLOT_NONE && state->kept.n_runs == 0) || rv != NL_OK) {
            return rv;
        }
        rv = evict(state);
    }
}
