// TaskPrune: terminal tasks go, oldest first, failed ones later if so asked; then the specs of
// others are trimmed.

#include "cluster/state/internal.h"

#define PRUNE_DEFAULT 1000u

static const struct nl_task *first_of(const struct nl_state *state, uint32_t root) {
    uint32_t slot = nl_order_first(&state->tasks, NL_ORDER_LIFE, root);
    return slot == NL_SLOT_NONE ? NULL : &nl_task_at(state, slot)->task;
}

static bool ended_before(const struct nl_task *a, const struct nl_task *b) {
    return a->finished_ms != b->finished_ms ? a->finished_ms < b->finished_ms
                                            : strcmp(a->id, b->id) < 0;
}

const struct nl_task *nl_state_prunes(const struct nl_state *state,
                                      const Nodelink__V1__TaskPrune *m) {
    const struct nl_task *next = first_of(state, state->finished);
    const struct nl_task *failed = first_of(state, state->failed);
    uint64_t n = state->counts.tasks[NL_TASK_FAILED] + state->counts.tasks[NL_TASK_TIMED_OUT];
    // Those that stay beyond the others don't count among them.
    uint64_t beyond = n < m->failed_keep_max ? n : m->failed_keep_max;
    bool stays =
        failed == NULL || (n <= m->failed_keep_max && failed->finished_ms >= m->failed_before_ms);
    if (!stays && (next == NULL || ended_before(failed, next))) {
        next = failed;
    }
    bool goes =
        next != NULL && (next->finished_ms < m->finished_before_ms ||
                         (m->keep_max > 0 && state->counts.tasks_terminal - beyond > m->keep_max));
    return goes ? next : NULL;
}

static int prune_runs(struct nl_apply *a, uint64_t before_ms, uint32_t limit, uint32_t *gone) {
    struct nl_state *state = a->state;
    int rv = NL_OK;
    for (; rv == NL_OK && *gone < limit; ++*gone) {
        uint64_t oldest_ms = nl_state_oldest_run_ms(state);
        if (oldest_ms == 0 || oldest_ms >= before_ms) {
            break;
        }
        rv = nl_run_remove(state, nl_order_first(&state->runs, NL_ORDER_LIFE, state->runs_over));
    }
    return rv;
}

int nl_apply_prune(struct nl_apply *a, const Nodelink__V1__TaskPrune *m) {
    struct nl_state *state = a->state;
    uint32_t limit = m->limit == 0 ? PRUNE_DEFAULT : m->limit;
    uint32_t gone = 0;
    for (; gone < limit; gone++) {
        const struct nl_task *task = nl_state_prunes(state, m);
        if (task == NULL) {
            break;
        }
        int rv = nl_task_remove(a, nl_table_find(&state->tasks, task->id));
        if (rv != NL_OK) {
            return rv;
        }
    }
    int rv = nl_gone_sweep(state);
    if (rv == NL_OK && a->command->rules >= NL_STATE_RULES_RUNS) {
        rv = prune_runs(a, m->finished_before_ms, limit, &gone);
    }
    if (rv != NL_OK) {
        return rv;
    }
    uint32_t trimmed = 0;
    if (a->command->rules >= NL_STATE_RULES_TRIM && m->specs_bytes_max > 0) {
        rv = nl_specs_trim(a, m->specs_bytes_max, limit - gone, &trimmed);
        if (rv != NL_OK) {
            return rv;
        }
    }
    return nl_apply_done(a, NL_OUTCOME_OK, gone + trimmed);
}
