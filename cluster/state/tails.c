// The last output of ended tasks, kept with them up to a bound over all (ended.c).

#include "cluster/state/internal.h"

size_t nl_tail_bytes(const Nodelink__V1__OutputTail *tail) {
    return tail == NULL ? 0 : tail->stdout.len + tail->stderr.len;
}

int nl_tails_add(struct nl_state *state, const struct nl_task_rec *rec) {
    if (rec->task.tail == NULL) {
        return NL_OK;
    }
    state->counts.tails_bytes += nl_tail_bytes(rec->task.tail);
    return nl_ended_push(state, &state->tails[nl_task_has_failed(&rec->task)], rec);
}

// Takes the top off; its record is still there.
static void pop(struct nl_state *state, struct nl_ended *tails) {
    const struct nl_task *task = &nl_task_at(state, tails->heap[0].slot)->task;
    state->counts.tails_bytes -= nl_tail_bytes(task->tail);
    nl_ended_pop(state, tails);
}

void nl_tails_remove(struct nl_state *state, const struct nl_task_rec *rec) {
    struct nl_ended *tails = &state->tails[nl_task_has_failed(&rec->task)];
    if (rec->task.tail != NULL) {
        assert(tails->count > 0 && tails->heap[0].slot == rec->head.slot);
        pop(state, tails);
    }
}

int nl_tails_trim(struct nl_apply *a) {
    struct nl_state *state = a->state;
    while (state->counts.tails_bytes > state->limits.tails_bytes_max) {
        struct nl_task_rec *rec;
        struct nl_ended *tails = nl_ended_first(state, state->tails);
        int rv = nl_task_edit(state, tails->heap[0].slot, &rec);
        if (rv != NL_OK) {
            return rv;
        }
        pop(state, tails);
        nl_release(state, rec->task.tail);
        rec->task.tail = NULL;
        rv = nl_task_commit(a, rec, rec->task.state);
        if (rv != NL_OK) {
            return rv;
        }
    }
    return NL_OK;
}
