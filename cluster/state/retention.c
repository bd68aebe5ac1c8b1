// Determines which producer (schedule or user) an ended task counts against for retention, and how
// far back the task history is complete.

#include "cluster/state/internal.h"
#include "common/proto/streams.h"

// Returns a hash that identifies the task's schedule or user. A collision is harmless: the two
// producers would only share one retention account.
static uint64_t get_producer_key(const struct nl_state *state, const struct nl_task *task) {
    const struct nl_run *run = nl_task_run(state, task);
    bool scheduled = run != NULL && run->plan->schedule[0] != '\0';
    const char *name = scheduled ? run->plan->schedule : task->spec->submitted_by;
    uint64_t hash = nl_hash_bytes(name, strlen(name)).lo;
    if (state->globals.rules >= NL_STATE_RULES_PLANS && nl_task_is_stream(task->spec)) {
        // Streams get a separate account, so that a user's connections do not evict that user's
        // commands.
        return hash << 2 | 3u;
    }
    return hash << 2 | (scheduled ? 2u : 1u);
}

void nl_retention_assign(const struct nl_state *state, struct nl_task *task) {
    task->producer = nl_state_is_safe(state) ? get_producer_key(state, task) : 0;
}

int nl_retention_add(struct nl_state *state, const struct nl_task_rec *rec) {
    int rv = nl_ledger_add(state, NL_LEDGER_TASKS, rec, 1);
    rv = rv == NL_OK ? nl_specs_ended(state, rec) : rv;
    return rv == NL_OK ? nl_tails_add(state, rec) : rv;
}

void nl_retention_remove(struct nl_state *state, const struct nl_task_rec *rec) {
    nl_ledger_remove(state, NL_LEDGER_TASKS, rec, 1);
    nl_specs_remove(state, rec);
    nl_tails_remove(state, rec);
    nl_retention_mark(state, &state->globals.tasks_complete_ms, &rec->task);
}

void nl_retention_mark(const struct nl_state *state, uint64_t *mark, const struct nl_task *task) {
    // A task's end time can be ahead of the clock after a ClockRewind, so limit it to now.
    uint64_t ms = task->finished_ms < state->clock_ms ? task->finished_ms : state->clock_ms;
    if (nl_state_is_safe(state) && ms > *mark) {
        *mark = ms;
    }
}

static uint64_t elapsed_ms(uint64_t now_ms, uint64_t then_ms) {
    return then_ms == 0 ? 0 : now_ms > then_ms ? now_ms - then_ms : 1;
}

struct nl_history nl_state_history(const struct nl_state *state, uint64_t now_ms) {
    const struct nl_globals *g = &state->globals;
    uint64_t output_ms =
        g->tails_complete_ms > g->tasks_complete_ms ? g->tails_complete_ms : g->tasks_complete_ms;
    return (struct nl_history){.tasks_ms = elapsed_ms(now_ms, g->tasks_complete_ms),
                               .output_ms = elapsed_ms(now_ms, output_ms),
                               .oldest_ms = elapsed_ms(now_ms, nl_state_oldest_finished_ms(state))};
}
