// Advances runs. The next step depends only on the run's record, so every replica starts the same
// tasks at the same commands, whichever node leads.
//
// During a task's commit, a run only records the end. Its next tasks start after the command is
// applied, because starting them changes agents that the command may be iterating over.

#include <inttypes.h>
#include <stdio.h>

#include "cluster/state/notify_internal.h"
#include "cluster/state/planted.h"
#include "cluster/state/run_guards.h"
#include "cluster/state/run_internal.h"
#include "common/proto/runs.h"

// Steps of one run per command, which take a few milliseconds. RunStep performs the rest.
enum { STEPS_MAX = 256 };

enum step {
    STEP_NONE,
    STEP_BEGIN,
    STEP_CANCEL,
    STEP_FOLLOW_UP,
    STEP_CHECK,
    STEP_BATCH,
    STEP_EXPIRE
};

static uint32_t agents_of(const struct nl_run *run) {
    return (uint32_t)run->plan->n_agents;
}

_Static_assert(NL_STATE_PERCENT == NL_RUN_PERCENT, "one flag for percentages");

// Converts a plan's count or percentage to a number of agents.
static uint32_t count_of(const struct nl_run *run, uint32_t count) {
    return nl_run_agents_in(count, agents_of(run));
}

// Nodes before feature version 16 store a plan's groups, but ignore them.
static Nodelink__V1__RunPlan batching(const struct nl_state *state, const struct nl_run *run) {
    Nodelink__V1__RunPlan plan = *run->plan;
    if (!nl_state_has_plans(state) || NL_PLANTED_DEFECT("batch-spans-groups")) {
        plan.n_groups = 0;
    }
    return plan;
}

static bool is_active(const struct nl_run *run) {
    return run->n[NL_RUN_BEGUN] > 0 || run->checking;
}

static enum step next_step(const struct nl_run *run, uint64_t now_ms) {
    const Nodelink__V1__RunPlan *plan = run->plan;
    if (run->state == NL_RUN_CANCELLED && run->told < run->begun) {
        return STEP_CANCEL;
    }
    if (run->held) {
        // The probe does nothing, but has to note the boot id before the host is back.
        bool probes =
            run->follow_ups > 0 && memchr(run->details, DETAIL(BOOT_DUE), run->begun) != NULL;
        return probes ? STEP_FOLLOW_UP : STEP_NONE;
    }
    // Even in a paused or stopped run: the command has run on that host, and its result is open.
    if (run->follow_ups > 0) {
        return STEP_FOLLOW_UP;
    }
    // Otherwise the run would keep its lock, and report nothing, until its pause ends.
    bool pauses =
        run->state == NL_RUN_PAUSED || (run->state == NL_RUN_GOES && run->resume_ms > now_ms);
    if (pauses && run->scope != NULL && run->begun < agents_of(run) &&
        nl_run_is_late(run, now_ms)) {
        return STEP_EXPIRE;
    }
    bool goes =
        run->state == NL_RUN_GOES || (run->state == NL_RUN_CANCELLED && run->finished_ms == 0 &&
                                      NL_PLANTED_DEFECT("starts-after-cancel"));
    if (!goes || run->resume_ms > now_ms) {
        return STEP_NONE;
    }
    if (run->begun < run->batch_end) {
        bool room = plan->parallel == 0 || run->n[NL_RUN_BEGUN] < plan->parallel;
        return room ? STEP_BEGIN : STEP_NONE;
    }
    if (is_active(run) || run->begun == agents_of(run)) {
        return STEP_NONE;
    }
    return plan->check != NULL && run->checks < run->batch ? STEP_CHECK : STEP_BATCH;
}

bool nl_run_waits(const struct nl_run *run, uint64_t now_ms) {
    return next_step(run, now_ms) != STEP_NONE ||
           (run->report_failing_ms != 0 && run->report_failing_ms <= now_ms) ||
           (run->report_stuck_ms != 0 && run->report_stuck_ms <= now_ms);
}

// ---- states ------------------------------------------------------------------

int nl_run_stop(struct nl_state *state, struct nl_run_rec *rec, enum nl_run_state to,
                const char *reason) {
    rec->run.state = to;
    rec->run.resume_ms = 0;
    return nl_text_replace(state, &rec->run.reason, reason);
}

// A host that is busy with an earlier run of the schedule may still fail there. A rollout must not
// get past it, or each due time would try a bad change on one more host.
static bool is_blocked(const struct nl_run *run, uint32_t failures, uint32_t max) {
    const Nodelink__V1__RunPlan *plan = run->plan;
    bool rolling = plan->n_batches > 0 || plan->parallel > 0;
    if (run->scope == NULL || run->busy == 0 || !rolling || run->begun == agents_of(run) ||
        NL_PLANTED_DEFECT("busy-canary-is-skipped")) {
        return false;
    }
    return max > 0 ? failures + run->busy >= max : plan->ask || plan->check != NULL;
}

int nl_run_mark(struct nl_state *state, struct nl_run_rec *rec, uint32_t i, enum nl_run_mark to,
                Nodelink__V1__RunDetail detail) {
    struct nl_run *run = &rec->run;
    if (to == NL_RUN_UNREACHED && detail != DETAIL(DENIED) && nl_host_is_gone(state, run, i)) {
        to = NL_RUN_SKIPPED;
        detail = DETAIL(GONE);
    }
    run->n[run->marks[i]]--;
    run->marks[i] = (uint8_t)to;
    run->n[to]++;
    uint32_t failures = nl_run_failures(run), max = count_of(run, run->plan->failures_max);
    if (run->details != NULL) {
        const Nodelink__V1__RunPlan plan = batching(state, run);
        run->follow_ups -= nl_run_follow_up_due(run, i);
        run->details[i] = (uint8_t)detail;
        run->busy += detail == DETAIL(BUSY);
        run->follow_ups += nl_run_follow_up_due(run, i);
        failures += NL_PLANTED_DEFECT("cancel-is-no-failure") ? 0 : run->n[NL_RUN_TAKEN_BACK];
        // The command did not run there, so the next host takes this place in the batch.
        run->batch_end += (to == NL_RUN_SKIPPED || to == NL_RUN_UNREACHED) &&
                          run->batch_end < nl_run_group_end(&plan, run->batch_start) &&
                          !NL_PLANTED_DEFECT("skipped-fills-batch");
    }
    bool goes = run->state == NL_RUN_GOES || run->state == NL_RUN_PAUSED;
    int rv = nl_record_host(state, run, i);
    if (rv != NL_OK || !goes) {
        return rv;
    }
    if (max == 0 || failures < max) {
        return is_blocked(run, failures, max)
                   ? nl_run_stop(state, rec, NL_RUN_STOPPED,
                                 "an earlier run has not yet succeeded on the hosts that are busy")
                   : NL_OK;
    }
    char why[96];
    snprintf(why, sizeof why, "it did not succeed on %" PRIu32 " of %" PRIu32 " agents", failures,
             agents_of(run));
    return nl_run_stop(state, rec, NL_RUN_STOPPED, why);
}

// Which of the plan's sizes the next batch has. A batch without a success proves nothing, so its
// size is used again: failures that the stop rule tolerates never widen a rollout.
static uint32_t next_stage(struct nl_run *run) {
    if (run->details == NULL) {
        return run->batch;
    }
    uint32_t size = run->batch_end - run->batch_start;
    run->stage += memchr(run->marks + run->batch_start, NL_RUN_SUCCEEDED, size) != NULL ||
                  (size > 0 && NL_PLANTED_DEFECT("failure-widens-batch"));
    run->batch_start = run->batch_end;
    return run->stage;
}

static void next_batch(const struct nl_state *state, struct nl_run *run) {
    const Nodelink__V1__RunPlan plan = batching(state, run);
    uint32_t stage = next_stage(run);
    run->batch_end = nl_run_batch_end(&plan, stage, run->batch_end);
    run->batch++;
    run->resume_ms = 0;
}

// ---- steps -------------------------------------------------------------------

static int end_batch(struct nl_apply *a, struct nl_run_rec *rec) {
    struct nl_run *run = &rec->run;
    uint64_t pause_ms = run->plan->pause_ms;
    // The pause starts when the batch ends. A nonzero resume_ms means that it is now over.
    if (run->resume_ms == 0 && run->plan->ask) {
        run->resume_ms = 1;
        run->state = NL_RUN_PAUSED;
        return nl_text_replace(a->state, &run->reason, "its batch is done: it waits to be resumed");
    }
    if (run->resume_ms == 0 && pause_ms > 0) {
        run->resume_ms = a->state->clock_ms + pause_ms;
        return NL_OK;
    }
    next_batch(a->state, run);
    return NL_OK;
}

static int cancel_task(struct nl_apply *a, const struct nl_run *run, uint32_t place) {
    struct nl_task_rec *task = nl_run_open_task(a->state, run, place);
    struct nl_outcome ignored;
    return task == NULL || task->task.cancel_requested
               ? NL_OK
               : nl_task_cancel(a, task, run->reason, &ignored);
}

static int cancel_one(struct nl_apply *a, struct nl_run_rec *rec) {
    uint32_t i = rec->run.told++;
    return nl_run_follow_up_due(&rec->run, i)
               ? nl_run_mark(a->state, rec, i, NL_RUN_TAKEN_BACK, DETAIL(NONE))
               : cancel_task(a, &rec->run, i + 1);
}

int nl_run_cancel(struct nl_apply *a, struct nl_run_rec *rec, const char *reason) {
    int rv = nl_run_stop(a->state, rec, NL_RUN_CANCELLED, reason);
    rec->run.held = false;
    nl_run_note(a->state, rec);
    return rv == NL_OK ? cancel_task(a, &rec->run, 0) : rv;
}

static int take_step(struct nl_apply *a, struct nl_run_rec *rec, enum step step) {
    switch (step) {
        case STEP_BEGIN:
            return nl_run_start_host(a, rec);
        case STEP_CANCEL:
            return cancel_one(a, rec);
        case STEP_CHECK:
            return nl_run_start_check(a, rec);
        case STEP_EXPIRE:
            return nl_run_stop_late(a->state, rec);
        case STEP_FOLLOW_UP:
            return nl_run_start_follow_up(a, rec);
        default:
            return end_batch(a, rec);
    }
}

// ---- advancing runs ----------------------------------------------------------

static int finish(struct nl_state *state, struct nl_run_rec *rec) {
    struct nl_run *run = &rec->run;
    uint32_t slot = rec->head.slot;
    bool all = run->begun == agents_of(run);
    bool stopped = run->state == NL_RUN_STOPPED || run->state == NL_RUN_CANCELLED;
    if (run->finished_ms != 0 || is_active(run) || (!all && !stopped)) {
        return NL_OK;
    }
    run->held = false;
    run->state = stopped ? run->state : NL_RUN_ENDED;
    run->finished_ms = state->clock_ms;
    nl_order_remove(&state->runs, NL_ORDER_LIFE, &state->runs_open, slot);
    nl_order_add(&state->runs, NL_ORDER_LIFE, &state->runs_over, slot, run->finished_ms);
    run->report_failing_ms = run->report_stuck_ms = 0;
    int rv = nl_record_run_end(state, run);
    if (rv != NL_OK) {
        return rv;
    }
    return run->plan->schedule[0] != '\0' ? nl_schedule_run_ended(state, run)
                                          : nl_notify_run_ended(state, run);
}

static int commit(struct nl_apply *a, struct nl_run_rec *rec) {
    int rv = finish(a->state, rec);
    rv = rv == NL_OK && rec->run.finished_ms == 0 ? nl_run_watch(a, &rec->run) : rv;
    rec->run.version++;
    struct nl_sum hash = rec->plan_hash;
    nl_sum_add(&hash, nl_hash_run_progress(&rec->run));
    nl_rehash(a->state, &rec->head, hash);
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

static int go_on(struct nl_apply *a, uint32_t slot) {
    struct nl_run_rec *rec;
    enum step step;
    int rv = nl_run_edit(a->state, slot, &rec);
    if (rv == NL_OK) {
        a->state->runs_due = rec->next_due;
    }
    for (int n = 0; rv == NL_OK && n < STEPS_MAX; n++) {
        step = next_step(&rec->run, a->state->clock_ms);
        if (step == STEP_NONE) {
            break;
        }
        rv = take_step(a, rec, step);
    }
    if (rv != NL_OK) {
        return rv;
    }
    rec->due = false;
    return commit(a, rec);
}

int nl_runs_go_on(struct nl_apply *a) {
    int rv = NL_OK;
    while (rv == NL_OK && a->state->runs_due != NL_SLOT_NONE) {
        rv = go_on(a, a->state->runs_due);
    }
    return rv;
}

// ---- creating a run ----------------------------------------------------------

// Evicts finished runs, in the order in which they ended, until the new one fits.
static int make_room(struct nl_state *state, size_t bytes, bool *ret) {
    int rv = NL_OK;
    for (;;) {
        *ret = state->runs.count < NL_STATE_RUNS_MAX &&
               state->runs_bytes + bytes <= NL_STATE_RUNS_BYTES_MAX;
        uint32_t first = nl_order_first(&state->runs, NL_ORDER_LIFE, state->runs_over);
        if (*ret || first == NL_SLOT_NONE || rv != NL_OK) {
            return rv;
        }
        rv = nl_run_remove(state, first);
    }
}

int nl_run_create(struct nl_apply *a, const char *id, const Nodelink__V1__RunPlan *plan,
                  enum nl_outcome_code *ret) {
    struct nl_state *state = a->state;
    uint32_t known = nl_table_find(&state->runs, id);
    bool room;
    if (known != NL_SLOT_NONE) {
        int same = nl_plan_same(plan, nl_run_at(state, known)->run.plan, a->command->rules);
        *ret = same == 1 ? NL_OUTCOME_EXISTED : NL_OUTCOME_CONFLICT;
        return same < 0 ? same : NL_OK;
    }
    // Otherwise the run would repeat on some agents and report the others as unreached.
    if (a->command->rules >= NL_STATE_RULES_RUN_IDS &&
        nl_state_run_id_taken(state, id, plan) != NULL) {
        *ret = NL_OUTCOME_CONFLICT;
        return NL_OK;
    }
    if (nl_state_is_safe(state) && nl_run_ids_overlap(state, id, plan)) {
        *ret = NL_OUTCOME_CONFLICT;
        return NL_OK;
    }
    char why[NL_RUN_OBSTACLE_WHY];
    *ret = NL_OUTCOME_OK;
    int rv = nl_state_has_plans(state) ? nl_run_obstacle(state, plan, ret, why) : NL_OK;
    if (rv != NL_OK || *ret != NL_OUTCOME_OK) {
        return rv;
    }
    rv = make_room(state, protobuf_c_message_get_packed_size(&plan->base), &room);
    *ret = room ? NL_OUTCOME_OK : NL_OUTCOME_LIMIT;
    if (rv != NL_OK || !room) {
        return rv;
    }
    Nodelink__V1__RunProgress progress = NODELINK__V1__RUN_PROGRESS__INIT;
    Nodelink__V1__RunRecord record = NODELINK__V1__RUN_RECORD__INIT;
    uint8_t *marks = calloc(1, plan->n_agents);
    if (marks == NULL) {
        return NL_ENOMEM;
    }
    record.id = (char *)(uintptr_t)id;
    record.created_ms = state->clock_ms;
    record.plan = (Nodelink__V1__RunPlan *)(uintptr_t)plan;
    record.progress = &progress;
    progress.state = NL_RUN_GOES;
    progress.marks = (ProtobufCBinaryData){plan->n_agents, marks};
    progress.details.len = nl_state_is_safe(state) ? plan->n_agents : 0;
    progress.details.data = marks;
    Nodelink__V1__RunScope scope = nl_run_scope(a, plan);
    progress.scope = nl_state_has_plans(state) ? &scope : NULL;
    struct nl_run_rec *rec = NULL;
    rv = nl_scope_mark_ephemeral(state, plan, &scope.ephemeral);
    rv = rv == NL_OK ? nl_run_add(state, &record, &rec) : rv;
    free(scope.ephemeral.data);
    free(marks);
    if (rv == NL_OK) {
        next_batch(state, &rec->run);
        nl_run_note(state, rec);
    }
    return rv;
}
