// Which ended task a TaskPrune lets go next.

#include <string.h>

#include "tests/unit/state/model.h"

// How many ended tasks there are, in all and that failed; and the one that ended first. `spare`:
// not one that failed.
static struct model_task *oldest_finished(struct model *model, bool spare, uint64_t *ret_terminal,
                                          uint64_t *ret_failed) {
    struct model_task *oldest = NULL;
    *ret_terminal = *ret_failed = 0;
    for (int i = 0; i < MODEL_TASKS; i++) {
        struct model_task *t = &model->tasks[i];
        if (!t->used || t->state < NL_TASK_COMPLETED) {
            continue;
        }
        bool failed = t->state == NL_TASK_FAILED || t->state == NL_TASK_TIMED_OUT;
        ++*ret_terminal;
        *ret_failed += failed;
        if (!(spare && failed) &&
            (oldest == NULL || t->finished_ms < oldest->finished_ms ||
             (t->finished_ms == oldest->finished_ms && strcmp(t->id, oldest->id) < 0))) {
            oldest = t;
        }
    }
    return oldest;
}

// Of the failed ones the last failed_keep_max are no part of what keep_max counts, and stay unless
// they are too old.
struct model_task *model_next_to_go(struct model *model, const Nodelink__V1__TaskPrune *m) {
    uint64_t terminal, failed;
    struct model_task *t = oldest_finished(model, false, &terminal, &failed);
    bool few = failed <= m->failed_keep_max;
    for (int i = 0; few && i < MODEL_TASKS; i++) {
        const struct model_task *f = &model->tasks[i];
        few = !f->used || (f->state != NL_TASK_FAILED && f->state != NL_TASK_TIMED_OUT) ||
              f->finished_ms >= m->failed_before_ms;
    }
    if (few) {
        t = oldest_finished(model, true, &terminal, &failed);
    }
    terminal -= failed < m->failed_keep_max ? failed : m->failed_keep_max;
    return t != NULL && (t->finished_ms < m->finished_before_ms ||
                         (m->keep_max != 0 && terminal > m->keep_max))
               ? t
               : NULL;
}
