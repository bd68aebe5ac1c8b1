// Advances runs. The next action depends only on the run's record, so every replica starts the same
// tasks at the same point in the log, whichever node is the leader.
//
// When a task ends, its run at first only records the result. The run's next tasks start after the
// whole Raft command has been applied, because starting them changes agents that the command may be
// iterating over.

#include "cluster/state/notify_internal.h"
#include "cluster/state/orphans.h"
#include "cluster/state/planted.h"
#include "cluster/state/runs/internal.h"
#include "cluster/state/runs/pacing.h"
#include "cluster/state/runs/pauses.h"
#include "cluster/state/skipped_hosts.h"

enum action {
    DO_NOTHING,
    DO_START_HOST,
    DO_START_READY_HOST,
    DO_CANCEL_HOST,
    DO_FOLLOW_UP,
    DO_CHECK,
    DO_BEFORE,
    DO_AFTER,
    DO_RELEASE,
    DO_LEAVE_SPARES,
    DO_STOP_AT_STEP,
    DO_END_BATCH,
    DO_PAUSE,
    DO_START_BATCH,
    DO_EXPIRE
};

// ---- what comes next ---------------------------------------------------------

static bool has_active_tasks(const struct nl_run *run) {
    return run->n[NL_RUN_BEGUN] > 0 || run->checking;
}

// Returns the action that completes work which has started. It also happens in a paused or stopped
// run.
static enum action next_closing_action(const struct nl_run *run) {
    // Reboot probes and health checks decide the result of a host that has run the command.
    if (nl_run_follow_ups(run) > 0) {
        return DO_FOLLOW_UP;
    }
    if (nl_run_must_release(run)) {
        return DO_RELEASE;
    }
    if (nl_run_after_is_due(run)) {
        return DO_AFTER;
    }
    bool spares =
        run->finished_ms == 0 && nl_run_has_picked(run) && run->begun < nl_run_step(run)->end;
    return spares && !has_active_tasks(run) ? DO_LEAVE_SPARES : DO_NOTHING;
}

static enum action next_action_between_batches(const struct nl_run *run) {
    const struct nl_run_step *step = nl_run_step(run);
    if (run->begun == step->end && !nl_run_step_is_complete(run)) {
        return DO_STOP_AT_STEP;
    }
    if (run->begun == step->end &&
        (!run->rules.ends_steps_as_batches || NL_PLANTED_DEFECT("step-skips-check"))) {
        return DO_START_BATCH;
    }
    return step->plan.check != NULL && run->checks < run->batch ? DO_CHECK : DO_END_BATCH;
}

// A retry that begins with a later step first has the pause that ends the step before it.
static bool has_first_pause(const struct nl_run *run) {
    return run->begun == 0 && nl_run_has_steps(run) &&
           (run->plan->ask || run->plan->pause_ms > 0) &&
           !NL_PLANTED_DEFECT("retry-skips-approval");
}

static enum action next_starting_action(const struct nl_run *run) {
    uint32_t parallel = nl_run_step(run)->plan.parallel;
    bool room = parallel == 0 || nl_run_working(run) < parallel;
    if (run->checking) {
        return DO_NOTHING;
    }
    if (run->unchecked) {
        return DO_CHECK;
    }
    if (has_first_pause(run) && run->resume_ms == 0) {
        return DO_PAUSE;
    }
    if (run->due[NL_PHASE_COMMAND] > 0) {
        return room ? DO_START_READY_HOST : DO_NOTHING;
    }
    if (run->begun < run->batch_end) {
        return room && !nl_run_has_picked(run) ? DO_START_HOST : DO_NOTHING;
    }
    if (run->due[NL_PHASE_BEFORE] > 0 && nl_run_working(run) == 0) {
        return DO_BEFORE;
    }
    if (has_active_tasks(run) || run->begun == run->plan->n_agents) {
        return DO_NOTHING;
    }
    return next_action_between_batches(run);
}

static enum action next_action(const struct nl_run *run, uint64_t now_ms) {
    if (run->state == NL_RUN_CANCELLED && run->told < run->begun) {
        return DO_CANCEL_HOST;
    }
    if (run->held) {
        // A run on hold still creates its reboot probes, the tasks that detect that a host has
        // rebooted. A probe changes nothing on the host, and it must record the old boot id before
        // the host is back.
        return run->due[NL_PHASE_REBOOT] > 0 ? DO_FOLLOW_UP : DO_NOTHING;
    }
    enum action closing = next_closing_action(run);
    if (closing != DO_NOTHING) {
        return closing;
    }
    // A paused run expires at its deadline. Otherwise it would keep its lock, and report nothing,
    // until its pause ends.
    bool pauses =
        run->state == NL_RUN_PAUSED || (run->state == NL_RUN_GOES && run->resume_ms > now_ms);
    if (pauses && run->rules.expires_while_paused && nl_run_has_more_to_start(run) &&
        nl_run_is_late(run, now_ms)) {
        return DO_EXPIRE;
    }
    bool goes =
        run->state == NL_RUN_GOES || (run->state == NL_RUN_CANCELLED && run->finished_ms == 0 &&
                                      NL_PLANTED_DEFECT("starts-after-cancel"));
    return goes && run->resume_ms <= now_ms ? next_starting_action(run) : DO_NOTHING;
}

bool nl_run_waits(const struct nl_run *run, uint64_t now_ms) {
    return next_action(run, now_ms) != DO_NOTHING ||
           (run->report_failing_ms != 0 && run->report_failing_ms <= now_ms) ||
           (run->report_stuck_ms != 0 && run->report_stuck_ms <= now_ms);
}

bool nl_run_awaits_pace(const struct nl_state *state, const struct nl_run *run, uint64_t now_ms) {
    return next_action(run, now_ms) == DO_START_HOST && nl_run_is_paced(state, run) &&
           !nl_run_is_late(run, now_ms);
}

// ---- batches -----------------------------------------------------------------

int nl_run_stop(struct nl_state *state, struct nl_run_rec *rec, enum nl_run_state to,
                const char *reason) {
    rec->run.state = to;
    rec->run.resume_ms = 0;
    return nl_text_replace(state, &rec->run.reason, reason);
}

static bool command_succeeded_in_batch(const struct nl_run *run) {
    for (uint32_t i = run->batch_start; i < run->batch_end; i++) {
        if (run->hosts[i].phase == NL_PHASE_DONE) {
            return true;
        }
    }
    return false;
}

// Returns which of the plan's batch sizes the next batch uses. A batch in which no host succeeded
// does not show that the command works, so its size is used again. Tolerated failures therefore
// never make a rollout move on to larger batches.
static uint32_t next_batch_stage(struct nl_run *run) {
    if (!run->rules.adapts_batches) {
        return run->batch;
    }
    run->stage += command_succeeded_in_batch(run) ||
                  (run->batch_end > run->batch_start && NL_PLANTED_DEFECT("failure-widens-batch"));
    run->batch_start = run->batch_end;
    if (run->batch_start == nl_run_step(run)->start) {
        run->stage = 0;
        run->skipped_earlier = run->n[NL_RUN_SKIPPED];
    }
    return run->stage;
}

void nl_run_start_batch(struct nl_run *run) {
    uint32_t stage = next_batch_stage(run);
    const struct nl_run_step *step = nl_run_step(run);
    run->batch_end =
        step->start + nl_run_batch_end(&step->plan, stage, run->batch_end - step->start);
    run->batch++;
    run->resume_ms = 0;
    run->prepared = false;
    run->reduced_from = 0;
}

void nl_run_rewind_pause(struct nl_run *run, uint64_t now_ms) {
    bool of_step = run->rules.ends_steps_as_batches && !has_first_pause(run);
    uint64_t pause_ms = of_step ? nl_run_step(run)->plan.pause_ms : run->plan->pause_ms;
    if (run->resume_ms > now_ms && run->resume_ms - now_ms > pause_ms) {
        run->resume_ms = now_ms + pause_ms;
    }
}

// ---- actions -----------------------------------------------------------------

static int start_pause(struct nl_state *state, struct nl_run *run,
                       const Nodelink__V1__RunPlan *plan) {
    if (!plan->ask) {
        run->resume_ms = state->clock_ms + plan->pause_ms;
        return NL_OK;
    }
    run->resume_ms = NL_RUN_RESUME_ON_APPROVAL;
    run->state = NL_RUN_PAUSED;
    return nl_text_replace(state, &run->reason, "its batch is done: it waits to be resumed");
}

static int end_batch(struct nl_apply *a, struct nl_run_rec *rec) {
    struct nl_run *run = &rec->run;
    const Nodelink__V1__RunPlan *plan = &nl_run_step(run)->plan;
    // The batch has ended, so start the pause between batches if the plan has one. A nonzero
    // resume_ms means that this pause has already taken place.
    if (run->resume_ms == 0 && (plan->ask || plan->pause_ms > 0)) {
        return start_pause(a->state, run, plan);
    }
    nl_run_start_batch(run);
    return NL_OK;
}

static int cancel_task(struct nl_apply *a, const struct nl_run *run, uint32_t place) {
    struct nl_task_rec *task = nl_run_open_task(a->state, run, place);
    struct nl_outcome ignored;
    return task == NULL || task->task.cancel_requested
               ? NL_OK
               : nl_task_cancel(a, task, run->reason, &ignored);
}

static int cancel_next_host(struct nl_apply *a, struct nl_run_rec *rec) {
    uint32_t i = rec->run.told++;
    if (!nl_run_follow_up_due(&rec->run, i)) {
        return cancel_task(a, &rec->run, i + 1);
    }
    return nl_run_set_host(a->state, rec, i,
                           HOST(rec->run.hosts[i].phase, NL_HOST_CANCELLED, NL_CAUSE_RUN_ENDED));
}

int nl_run_cancel(struct nl_apply *a, struct nl_run_rec *rec, const char *reason) {
    bool any;
    int rv = nl_run_stop(a->state, rec, NL_RUN_CANCELLED, reason);
    rv = rv == NL_OK ? nl_orphans_cancel(a, &rec->run, reason, &any) : rv;
    rec->run.held = false;
    nl_run_note(a->state, rec);
    return rv == NL_OK ? cancel_task(a, &rec->run, 0) : rv;
}

static int perform(struct nl_apply *a, struct nl_run_rec *rec, enum action action) {
    switch (action) {
        case DO_PAUSE:
            return start_pause(a->state, &rec->run, rec->run.plan);
        case DO_START_HOST:
            if (has_first_pause(&rec->run)) {
                rec->run.resume_ms = 0;  // the first batch still needs a pause of its own
            }
            return nl_run_start_host(a, rec);
        case DO_CANCEL_HOST:
            return cancel_next_host(a, rec);
        case DO_START_READY_HOST:
            return nl_run_start_ready_host(a, rec);
        case DO_CHECK:
            return nl_run_start_hook(a, rec, NL_PLAN_CHECK);
        case DO_BEFORE:
            return nl_run_start_hook(a, rec, NL_PLAN_BEFORE);
        case DO_AFTER:
            return nl_run_start_hook(a, rec, NL_PLAN_AFTER);
        case DO_RELEASE:
            return nl_run_release_parked(a->state, rec);
        case DO_LEAVE_SPARES:
            return nl_run_leave_spares(a->state, rec);
        case DO_STOP_AT_STEP:
            return nl_run_stop_for_failures(a->state, rec);
        case DO_START_BATCH:
            nl_run_start_batch(&rec->run);
            return NL_OK;
        case DO_EXPIRE:
            return nl_run_stop_late(a->state, rec);
        case DO_FOLLOW_UP:
            return nl_run_start_follow_up(a, rec);
        default:
            return end_batch(a, rec);
    }
}

// ---- advancing runs ----------------------------------------------------------

// A run that is older than a restore may have continued after its data was saved. If it ends early,
// its remaining hosts are therefore unknown. Only the last hosts of a run can stay waiting, so
// those before an unknown host count as skipped.
static int mark_remaining_hosts(struct nl_state *state, struct nl_run_rec *rec) {
    struct nl_run *run = &rec->run;
    uint32_t end = (uint32_t)run->plan->n_agents;
    int rv = NL_OK;
    while (end > run->begun && !nl_run_may_have_run(state, run, end - 1)) {
        end--;
    }
    run->batch_end = end > run->batch_end ? end : run->batch_end;
    while (rv == NL_OK && run->begun < end) {
        rv = nl_run_leave_out(state, rec, run->begun++,
                              HOST(NL_PHASE_START, NL_HOST_SKIPPED, nl_run_cause_of_end(run)));
        run->told = run->begun;
    }
    return rv;
}

static int finish_run_if_done(struct nl_state *state, struct nl_run_rec *rec) {
    struct nl_run *run = &rec->run;
    uint32_t slot = rec->head.slot;
    bool all = run->begun == run->plan->n_agents;
    bool stopped = nl_run_is_ending(run);
    if (run->finished_ms != 0 || has_active_tasks(run) || (!all && !stopped)) {
        return NL_OK;
    }
    if (!run->held && next_closing_action(run) != DO_NOTHING) {
        return NL_OK;
    }
    int rv = mark_remaining_hosts(state, rec);
    // The successes of earlier steps must not hide that the last one ran nowhere.
    if (rv == NL_OK && !stopped && nl_run_has_steps(run) &&
        nl_run_failures(run) + run->n[NL_RUN_TAKEN_BACK] == 0 && !nl_run_step_succeeded(run)) {
        stopped = true;
        rv = nl_run_stop_for_failures(state, rec);
    }
    if (rv != NL_OK) {
        return rv;
    }
    run->held = false;
    run->state = stopped ? run->state : NL_RUN_ENDED;
    run->finished_ms = state->clock_ms;
    nl_order_remove(&state->runs, NL_ORDER_LIFE, &state->runs_open, slot);
    nl_order_add(&state->runs, NL_ORDER_LIFE, &state->runs_over, slot, run->finished_ms);
    run->report_failing_ms = run->report_stuck_ms = 0;
    rv = nl_record_run_end(state, run);
    rv = rv == NL_OK ? nl_skipped_retry_ended(state, run) : rv;
    if (rv != NL_OK) {
        return rv;
    }
    return run->plan->schedule[0] != '\0' ? nl_schedule_run_ended(state, run)
                                          : nl_notify_run_ended(state, run);
}

static int commit_run(struct nl_apply *a, struct nl_run_rec *rec) {
    int rv = finish_run_if_done(a->state, rec);
    rv = rv == NL_OK && rec->run.finished_ms == 0 ? nl_run_watch(a, &rec->run) : rv;
    rec->run.version++;
    nl_rehash(a->state, &rec->head, nl_hash_run(&rec->run, rec->plan_hash));
    nl_emit_run(a, &rec->run);
    return rv;
}

void nl_run_note(struct nl_state *state, struct nl_run_rec *rec) {
    if (!rec->due) {
        rec->due = true;
        rec->next_due = state->runs_due;
        state->runs_due = rec->head.slot;
    }
}

// Returns true if the action has to wait for the leader's next RunStep. `started` counts the hosts
// that the current command has started. Without this rule, every result would cause a full set of
// actions, and one log entry with a hundred results would start the whole fleet.
static bool must_wait_for_leader(const struct nl_apply *a, const struct nl_run *run,
                                 enum action action, uint32_t started) {
    const Nodelink__V1__Command *command = a->command;
    if (action == DO_CANCEL_HOST) {
        return command->body_case == NODELINK__V1__COMMAND__BODY_TASK_FINISH &&
               nl_run_is_paced(a->state, run);
    }
    if (!nl_run_awaits_pace(a->state, run, a->state->clock_ms)) {
        return false;
    }
    if (command->body_case == NODELINK__V1__COMMAND__BODY_RUN_STEP) {
        return command->run_step->hosts != 0 && started >= command->run_step->hosts;
    }
    // A run at its limit of parallel tasks replaces a task at once, which adds no load.
    return nl_run_working(run) + 1 != nl_run_step(run)->plan.parallel;
}

static int advance_run(struct nl_apply *a, uint32_t slot) {
    struct nl_run_rec *rec;
    enum action action;
    int rv = nl_run_edit(a->state, slot, &rec);
    if (rv == NL_OK) {
        assert(rec->due);
        a->state->runs_due = rec->next_due;
    }
    // A RunStep command performs the remaining actions.
    for (uint32_t n = 0, started = 0; rv == NL_OK && n < NL_RUN_STEPS_MAX; n++) {
        action = next_action(&rec->run, a->state->clock_ms);
        if (action == DO_NOTHING || must_wait_for_leader(a, &rec->run, action, started)) {
            break;
        }
        started += action == DO_START_HOST;
        rv = perform(a, rec, action);
    }
    if (rv != NL_OK) {
        return rv;
    }
    rec->due = false;
    return commit_run(a, rec);
}

int nl_runs_go_on(struct nl_apply *a) {
    int rv = NL_OK;
    while (rv == NL_OK && a->state->runs_due != NL_SLOT_NONE) {
        rv = advance_run(a, a->state->runs_due);
    }
    return rv;
}
