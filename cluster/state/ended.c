// Ended tasks that hold something which is given up within a bound over all: a binary heap, the one
// that ended first on top.
//
// What goes first follows from the records alone (by time and id), so that a replica that began
// from a snapshot drops the same ones.

#include "cluster/state/internal.h"

static bool before(const struct nl_state *state, const struct nl_ended_at *a,
                   const struct nl_ended_at *b) {
    if (a->finished_ms != b->finished_ms) {
        return a->finished_ms < b->finished_ms;
    }
    return strcmp(nl_table_id(&state->tasks, a->slot), nl_table_id(&state->tasks, b->slot)) < 0;
}

static void swap(struct nl_ended_at *a, struct nl_ended_at *b) {
    struct nl_ended_at tmp = *a;
    *a = *b;
    *b = tmp;
}

static void sift_down(const struct nl_state *state, struct nl_ended *e) {
    for (uint32_t i = 0;;) {
        uint32_t least = i;
        for (uint32_t child = 2 * i + 1; child <= 2 * i + 2 && child < e->count; child++) {
            least = before(state, &e->heap[child], &e->heap[least]) ? child : least;
        }
        if (least == i) {
            return;
        }
        swap(&e->heap[i], &e->heap[least]);
        i = least;
    }
}

int nl_ended_push(const struct nl_state *state, struct nl_ended *e, const struct nl_task_rec *rec) {
    if (e->count == e->cap) {
        uint32_t cap = e->cap == 0 ? 64 : 2 * e->cap;
        struct nl_ended_at *heap = realloc(e->heap, cap * sizeof *heap);
        if (heap == NULL) {
            return NL_ENOMEM;
        }
        e->heap = heap;
        e->cap = cap;
    }
    uint32_t i = e->count++;
    e->heap[i] = (struct nl_ended_at){rec->task.finished_ms, rec->head.slot};
    while (i > 0 && before(state, &e->heap[i], &e->heap[(i - 1) / 2])) {
        swap(&e->heap[i], &e->heap[(i - 1) / 2]);
        i = (i - 1) / 2;
    }
    return NL_OK;
}

struct nl_ended *nl_ended_first(const struct nl_state *state, struct nl_ended both[2]) {
    if (both[0].count == 0 || both[1].count == 0) {
        return both[0].count > 0 ? &both[0] : both[1].count > 0 ? &both[1] : NULL;
    }
    return before(state, &both[1].heap[0], &both[0].heap[0]) ? &both[1] : &both[0];
}

void nl_ended_pop(const struct nl_state *state, struct nl_ended *e) {
    e->heap[0] = e->heap[--e->count];
    sift_down(state, e);
}
