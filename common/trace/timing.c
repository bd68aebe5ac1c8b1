#include "common/trace/timing.h"

#include "common/proto/task_times.h"

struct list {
    struct nl_phase *out;
    size_t n, max;
    uint64_t at_ms;  // end of the previous phase
};

const char *nl_phase_name(enum nl_phase_kind kind) {
    static const char *const names[] = {"wait", "dispatch", "run", "report"};
    return names[kind];
}

static void add_phase(struct list *list, struct nl_phase phase) {
    phase.to_ms = phase.to_ms > phase.from_ms ? phase.to_ms : phase.from_ms;
    list->at_ms = phase.to_ms;
    if (list->n < list->max &&
        (phase.to_ms > phase.from_ms || phase.open || phase.kind == NL_PHASE_RUN)) {
        list->out[list->n++] = phase;
    }
}

// Adds the phases of one attempt.
static void add_attempt(struct list *list, const struct nl_timing *t) {
    uint64_t end = t->ended ? t->finished_ms : t->now_ms;
    uint64_t begin = t->dispatched_ms != 0 ? t->dispatched_ms : end;
    end = end > begin ? end : begin;
    bool waits = t->dispatched_ms == 0 && !t->ended;
    add_phase(list, (struct nl_phase){NL_PHASE_WAIT, t->attempt, list->at_ms, begin, waits, NULL});
    if (t->dispatched_ms == 0) {
        return;
    }
    struct nl_phase run = {NL_PHASE_RUN, t->attempt, t->started_ms, end, !t->ended, t->result};
    nl_timing_ran(t->result, begin, &run.from_ms, &run.to_ms);
    bool ran = run.from_ms != 0;
    add_phase(list, (struct nl_phase){NL_PHASE_DISPATCH, t->attempt, begin, ran ? run.from_ms : end,
                                      !ran && !t->ended, NULL});
    if (ran) {
        add_phase(list, run);
        add_phase(list,
                  (struct nl_phase){NL_PHASE_REPORT, t->attempt, run.to_ms, end, false, NULL});
    }
}

size_t nl_timing_phases(const struct nl_timing *timing, struct nl_phase *out, size_t max) {
    struct list list = {.out = out, .max = max, .at_ms = timing->created_ms};
    for (size_t i = 0; timing->earlier != NULL && i < timing->earlier->n_attempts; i++) {
        const Nodelink__V1__AttemptRecord *a = timing->earlier->attempts[i];
        add_attempt(&list, &(struct nl_timing){.dispatched_ms = a->dispatched_ms,
                                               .started_ms = a->started_ms,
                                               .finished_ms = a->finished_ms,
                                               .attempt = a->attempt,
                                               .ended = true,
                                               .result = a->result});
    }
    add_attempt(&list, timing);
    return list.n;
}
