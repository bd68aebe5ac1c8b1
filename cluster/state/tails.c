// The last output of ended tasks, kept with them up to a bound over all (ledger.c).

#include "cluster/state/internal.h"

size_t nl_tail_bytes(const Nodelink__V1__OutputTail *tail) {
    return tail == NULL ? 0 : tail->stdout.len + tail->stderr.len;
}

int nl_tails_add(struct nl_state *state, const struct nl_task_rec *rec) {
    if (rec->task.tail == NULL) {
        return NL_OK;
    }
    state->counts.tails_bytes += nl_tail_bytes(rec->task.tail);
    return nl_ledger_add(state, NL_LEDGER_TAILS, rec, nl_tail_bytes(rec->task.tail));
}

void nl_tails_remove(struct nl_state *state, const struct nl_task_rec *rec) {
    if (rec->task.tail != NULL) {
        state->counts.tails_bytes -= nl_tail_bytes(rec->task.tail);
        nl_ledger_remove(state, NL_LEDGER_TAILS, rec, nl_tail_bytes(rec->task.tail));
    }
}

uint64_t nl_state_tails_max(const struct nl_state *state) {
    uint64_t set = state->globals.tails_bytes_max;
    return set != 0 ? set : state->limits.tails_bytes_max;
}

static int drop_next(struct nl_apply *a) {
    struct nl_state *state = a->state;
    struct nl_task_rec *rec;
    int rv = nl_task_edit(state, nl_ledger_next(state, NL_LEDGER_TAILS, NL_BY_TOTAL), &rec);
    if (rv != NL_OK) {
        return rv;
    }
    nl_tails_remove(state, rec);
    nl_retention_mark(state, &state->globals.tails_complete_ms, &rec->task);
    nl_release(state, rec->task.tail);
    rec->task.tail = NULL;
    return nl_task_commit(a, rec, rec->task.state);
}

int nl_tails_trim(struct nl_apply *a) {
    int rv = NL_OK;
    while (rv == NL_OK && a->state->counts.tails_bytes > nl_state_tails_max(a->state)) {
        rv = drop_next(a);
    }
    return rv;
}

// A lower bound takes effect in steps, so that no single command has to drop a million tails.
int nl_tails_set_max(struct nl_apply *a, uint64_t bytes_max, uint32_t limit,
                     uint32_t *ret_dropped) {
    const uint64_t *bytes = &a->state->counts.tails_bytes;
    int rv = NL_OK;
    for (*ret_dropped = 0; rv == NL_OK && *ret_dropped<limit && * bytes> bytes_max;
         ++*ret_dropped) {
        rv = drop_next(a);
    }
    a->state->globals.tails_bytes_max = *bytes > bytes_max ? *bytes : bytes_max;
    return rv;
}
