// Applies ClockRewind, which sets the state's clock back to the present after the clocks of the
// nodes were ahead.
//
// Everything that still waits for a time is moved back too: unfinished tasks, open runs and
// schedules. Records of finished work keep their timestamps, which never exceed clock_peak_ms.

#include "cluster/state/internal.h"
#include "cluster/state/runs/lock_queue.h"

static uint64_t clamp_to_now(uint64_t ms, uint64_t now_ms) {
    return ms < now_ms ? ms : now_ms;
}

static int rewind_attempts(struct nl_state *state, struct nl_task *task) {
    if (task->earlier == NULL) {
        return NL_OK;
    }
    // Change a copy, because a snapshot that is being written may share the attempt records.
    Nodelink__V1__AttemptRecords *copy = nl_message_compact(&task->earlier->base);
    if (copy == NULL) {
        return NL_ENOMEM;
    }
    for (size_t i = 0; i < copy->n_attempts; i++) {
        Nodelink__V1__AttemptRecord *over = copy->attempts[i];
        over->dispatched_ms = clamp_to_now(over->dispatched_ms, state->clock_ms);
        over->started_ms = clamp_to_now(over->started_ms, state->clock_ms);
        over->finished_ms = clamp_to_now(over->finished_ms, state->clock_ms);
    }
    nl_release(state, task->earlier);
    task->earlier = copy;
    return NL_OK;
}

static int rewind_task(struct nl_apply *a, uint32_t slot) {
    struct nl_state *state = a->state;
    struct nl_task_rec *rec = nl_task_at(state, slot);
    const Nodelink__V1__AttemptRecord *last = nl_task_earlier(&rec->task, rec->task.attempt - 1);
    uint64_t now = state->clock_ms;
    if (rec->task.created_ms <= now && rec->task.dispatched_ms <= now &&
        rec->task.started_ms <= now && (last == NULL || last->finished_ms <= now)) {
        return NL_OK;
    }
    int rv = nl_task_edit(state, slot, &rec);
    rv = rv == NL_OK ? rewind_attempts(state, &rec->task) : rv;
    if (rv != NL_OK) {
        return rv;
    }
    nl_order_remove(&state->tasks, NL_ORDER_ALL, &state->tasks.root, slot);
    rec->task.created_ms = clamp_to_now(rec->task.created_ms, now);
    rec->task.dispatched_ms = clamp_to_now(rec->task.dispatched_ms, now);
    rec->task.started_ms = clamp_to_now(rec->task.started_ms, now);
    nl_task_order(state, &rec->task, NL_ORDER_ALL);
    return nl_task_commit(a, rec, rec->task.state);
}

static int rewind_run(struct nl_state *state, const struct nl_run *old) {
    struct nl_run_rec *rec;
    int rv = nl_run_touch(state, old, &rec);
    if (rv != NL_OK) {
        return rv;
    }
    struct nl_run *run = &rec->run;
    uint32_t slot = rec->head.slot;
    uint64_t now = state->clock_ms;
    nl_run_rewind_pause(run, now);
    if (run->created_ms > now) {
        nl_order_remove(&state->runs, NL_ORDER_ALL, &state->runs.root, slot);
        nl_order_remove(&state->runs, NL_ORDER_LIFE, &state->runs_open, slot);
        run->created_ms = now;
        nl_order_add(&state->runs, NL_ORDER_ALL, &state->runs.root, slot, now);
        nl_order_add(&state->runs, NL_ORDER_LIFE, &state->runs_open, slot, now);
        rec->plan_hash = nl_hash_run_plan(run);
    }
    return NL_OK;
}

// Adjusts a schedule after the clock was set back, and returns true if it changed. The creation
// time normally stays, so that the schedule cannot fire before that time if the current clocks are
// the wrong ones. A very recent schedule was probably added while the clocks were ahead, so its
// creation time is moved back.
static bool rewind_schedule(const struct nl_state *state, Nodelink__V1__ScheduleRecord *record) {
    enum { YOUNG_MS = 3600000 };
    bool young = record->created_ms > state->clock_ms &&
                 nl_state_peak_ms(state) - record->created_ms < YOUNG_MS;
    bool repeats = !record->paused && record->next_ms != 0 && record->schedule->at_ms == 0;
    record->created_ms = young ? state->clock_ms : record->created_ms;
    record->replan = record->replan || repeats;
    return young || repeats;
}

int nl_apply_clock_rewind(struct nl_apply *a, const Nodelink__V1__ClockRewind *m) {
    struct nl_state *state = a->state;
    uint64_t now = a->command->time_ms;
    if (!nl_state_is_safe(state) || now == 0 || now >= state->clock_ms ||
        state->clock_ms < m->from_ms) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, 0);
    }
    uint64_t by_ms = state->clock_ms - now;
    state->globals.clock_peak_ms = nl_state_peak_ms(state);
    state->clock_ms = now;
    state->globals.restored_ms = clamp_to_now(state->globals.restored_ms, now);
    state->globals.reverted_ms = clamp_to_now(state->globals.reverted_ms, now);
    state->globals.tasks_complete_ms = clamp_to_now(state->globals.tasks_complete_ms, now);
    state->globals.tails_complete_ms = clamp_to_now(state->globals.tails_complete_ms, now);
    int rv = nl_tasks_each_active(a, rewind_task);
    const struct nl_run *run = nl_state_run_open_next(state, NULL);
    while (rv == NL_OK && run != NULL) {
        const struct nl_run *next = nl_state_run_open_next(state, run);
        bool reports = run->report_failing_ms != 0 || run->report_stuck_ms != 0;
        rv = run->created_ms > now || run->resume_ms > now || reports ? rewind_run(state, run)
                                                                      : NL_OK;
        run = next;
    }
    rv = rv == NL_OK ? nl_schedules_change(state, rewind_schedule) : rv;
    rv = rv == NL_OK ? nl_lock_waiters_rewind(state) : rv;
    return rv == NL_OK ? nl_apply_done(a, NL_OUTCOME_OK, by_ms) : rv;
}
