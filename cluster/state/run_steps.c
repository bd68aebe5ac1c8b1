// How a run goes on: what comes next is decided by its record alone, so each replica, whoever
// leads, begins the same tasks with the same commands.
//
// Inside of a commit a run only takes note of an end. Its next tasks begin when the command is
// applied, because that changes agents that the command may be looking through.

#include <inttypes.h>
#include <stdio.h>

#include "cluster/state/internal.h"

// Of one run with one command, which then has taken a few milliseconds. RunStep does the rest.
enum { STEPS_MAX = 256 };

enum step { STEP_NONE, STEP_BEGIN, STEP_CANCEL, STEP_CHECK, STEP_BATCH };

static uint32_t agents_of(const struct nl_run *run) {
    return (uint32_t)run->plan->n_agents;
}

// A number of a plan as agents.
static uint32_t count_of(const struct nl_run *run, uint32_t count) {
    if ((count & NL_STATE_PERCENT) == 0) {
        return count;
    }
    uint64_t part = (uint64_t)agents_of(run) * (count & ~NL_STATE_PERCENT) / 100;
    return part > 0 ? (uint32_t)part : 1;
}

static bool is_active(const struct nl_run *run) {
    return run->n[NL_RUN_BEGUN] > 0 || run->checking;
}

static enum step next_step(const struct nl_run *run, uint64_t now_ms) {
    const Nodelink__V1__RunPlan *plan = run->plan;
    if (run->state == NL_RUN_CANCELLED && run->told < run->begun) {
        return STEP_CANCEL;
    }
    if (run->state != NL_RUN_GOES || run->resume_ms > now_ms) {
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
    return next_step(run, now_ms) != STEP_NONE;
}

// ---- states ------------------------------------------------------------------

static int stop(struct nl_state *state, struct nl_run_rec *rec, enum nl_run_state to,
                const char *reason) {
    rec->run.state = to;
    rec->run.resume_ms = 0;
    return nl_text_replace(state, &rec->run.reason, reason);
}

static int mark(struct nl_state *state, struct nl_run_rec *rec, uint32_t i, enum nl_run_mark to) {
    struct nl_run *run = &rec->run;
    run->n[run->marks[i]]--;
    run->marks[i] = (uint8_t)to;
    run->n[to]++;
    uint32_t failures = nl_run_failures(run), max = count_of(run, run->plan->failures_max);
    bool goes = run->state == NL_RUN_GOES || run->state == NL_RUN_PAUSED;
    if (!goes || max == 0 || failures < max) {
        return NL_OK;
    }
    char why[96];
    snprintf(why, sizeof why, "it did not succeed on %" PRIu32 " of %" PRIu32 " agents", failures,
             agents_of(run));
    return stop(state, rec, NL_RUN_STOPPED, why);
}

static void next_batch(struct nl_run *run) {
    const Nodelink__V1__RunPlan *plan = run->plan;
    size_t last = plan->n_batches > 0 ? plan->n_batches - 1 : 0;
    uint32_t size = plan->n_batches == 0
                        ? agents_of(run)
                        : count_of(run, plan->batches[run->batch < last ? run->batch : last]);
    uint32_t left = agents_of(run) - run->batch_end;
    run->batch_end += size < left ? size : left;
    run->batch++;
    run->resume_ms = 0;
}

// ---- steps -------------------------------------------------------------------

static int submit(struct nl_apply *a, const struct nl_run *run, uint32_t place,
                  const Nodelink__V1__TaskSpec *of, char *agent, bool *ret_begun) {
    char id[NL_RUN_TASK_ID_SIZE];
    Nodelink__V1__TaskSpec spec = *of;
    Nodelink__V1__TaskSubmit m = NODELINK__V1__TASK_SUBMIT__INIT;
    struct nl_outcome outcome;
    nl_run_task_id(run->id, place, run->batch, id);
    spec.agent_id = agent;
    spec.run = run->id;
    spec.run_place = place;
    m.task_id = id;
    m.spec = &spec;
    int rv = nl_task_submit(a, &m, &outcome);
    *ret_begun = outcome.code == NL_OUTCOME_OK;
    return rv;
}

static int begin_one(struct nl_apply *a, struct nl_run_rec *rec) {
    uint32_t i = rec->run.begun++;
    const struct nl_agent *agent = nl_state_agent(a->state, rec->run.plan->agents[i]);
    bool begun;
    if (agent != NULL && agent->paused != NULL) {
        return mark(a->state, rec, i, NL_RUN_SKIPPED);
    }
    int rv = submit(a, &rec->run, i + 1, rec->run.plan->spec, rec->run.plan->agents[i], &begun);
    return rv == NL_OK ? mark(a->state, rec, i, begun ? NL_RUN_BEGUN : NL_RUN_UNREACHED) : rv;
}

static int check(struct nl_apply *a, struct nl_run_rec *rec) {
    const Nodelink__V1__TaskSpec *spec = rec->run.plan->check;
    int rv = submit(a, &rec->run, 0, spec, spec->agent_id, &rec->run.checking);
    return rv == NL_OK && !rec->run.checking
               ? stop(a->state, rec, NL_RUN_STOPPED, "the agent of its check can't be reached")
               : rv;
}

static int end_batch(struct nl_apply *a, struct nl_run_rec *rec) {
    struct nl_run *run = &rec->run;
    uint64_t pause_ms = run->plan->pause_ms;
    // The pause was begun when the batch had ended, and is over now.
    if (run->resume_ms == 0 && run->plan->ask) {
        run->resume_ms = 1;
        run->state = NL_RUN_PAUSED;
        return nl_text_replace(a->state, &run->reason, "its batch is done: it waits to be resumed");
    }
    if (run->resume_ms == 0 && pause_ms > 0) {
        run->resume_ms = a->state->clock_ms + pause_ms;
        return NL_OK;
    }
    next_batch(run);
    return NL_OK;
}

static int cancel_one(struct nl_apply *a, struct nl_run_rec *rec) {
    char id[NL_RUN_TASK_ID_SIZE];
    uint32_t i = rec->run.told++;
    struct nl_outcome ignored;
    if (rec->run.marks[i] != NL_RUN_BEGUN) {
        return NL_OK;
    }
    nl_run_task_id(rec->run.id, i + 1, 0, id);
    struct nl_task_rec *task = nl_task_get(a->state, id);
    return task->task.cancel_requested ? NL_OK : nl_task_cancel(a, task, rec->run.reason, &ignored);
}

int nl_run_cancel(struct nl_apply *a, struct nl_run_rec *rec, const char *reason) {
    char id[NL_RUN_TASK_ID_SIZE];
    struct nl_outcome ignored;
    int rv = stop(a->state, rec, NL_RUN_CANCELLED, reason);
    nl_run_note(a->state, rec);
    if (rv != NL_OK || !rec->run.checking) {
        return rv;
    }
    nl_run_task_id(rec->run.id, 0, rec->run.batch, id);
    struct nl_task_rec *task = nl_task_get(a->state, id);
    return task->task.cancel_requested ? NL_OK : nl_task_cancel(a, task, reason, &ignored);
}

static int take_step(struct nl_apply *a, struct nl_run_rec *rec, enum step step) {
    switch (step) {
        case STEP_BEGIN:
            return begin_one(a, rec);
        case STEP_CANCEL:
            return cancel_one(a, rec);
        case STEP_CHECK:
            return check(a, rec);
        default:
            return end_batch(a, rec);
    }
}

// ---- going on ----------------------------------------------------------------

static void finish(struct nl_state *state, struct nl_run_rec *rec) {
    struct nl_run *run = &rec->run;
    uint32_t slot = rec->head.slot;
    bool all = run->begun == agents_of(run);
    bool stopped = run->state == NL_RUN_STOPPED || run->state == NL_RUN_CANCELLED;
    if (run->finished_ms != 0 || is_active(run) || (!all && !stopped)) {
        return;
    }
    run->state = stopped ? run->state : NL_RUN_ENDED;
    run->finished_ms = state->clock_ms;
    nl_order_remove(&state->runs, NL_ORDER_LIFE, &state->runs_open, slot);
    nl_order_add(&state->runs, NL_ORDER_LIFE, &state->runs_over, slot, run->finished_ms);
}

static void commit(struct nl_apply *a, struct nl_run_rec *rec) {
    finish(a->state, rec);
    rec->run.version++;
    struct nl_sum hash = rec->plan_hash;
    nl_sum_add(&hash, nl_hash_run_progress(&rec->run));
    nl_rehash(a->state, &rec->head, hash);
    nl_emit_run(a, &rec->run);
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
    commit(a, rec);
    return NL_OK;
}

int nl_runs_go_on(struct nl_apply *a) {
    int rv = NL_OK;
    while (rv == NL_OK && a->state->runs_due != NL_SLOT_NONE) {
        rv = go_on(a, a->state->runs_due);
    }
    return rv;
}

// ---- ends of tasks -----------------------------------------------------------

// Whether nobody knows how the last attempt ended that was sent.
static bool is_lost(const struct nl_task *task) {
    const Nodelink__V1__AttemptRecord *earlier = nl_task_earlier(task, task->attempt - 1);
    if (task->dispatched_ms == 0 && earlier == NULL) {
        return false;
    }
    const Nodelink__V1__TaskResult *result =
        task->dispatched_ms != 0 ? task->result : earlier->result;
    return result == NULL || result->kind == NODELINK__V1__TASK_RESULT__KIND__LOST;
}

static enum nl_run_mark mark_of(const struct nl_task *task, uint32_t rules) {
    if (rules >= NL_STATE_RULES_HOSTS && is_lost(task)) {
        return NL_RUN_LOST;
    }
    switch (task->state) {
        case NL_TASK_COMPLETED:
            return NL_RUN_SUCCEEDED;
        case NL_TASK_TIMED_OUT:
            return NL_RUN_TIMED_OUT;
        case NL_TASK_CANCELLED:
            return NL_RUN_TAKEN_BACK;
        default:
            return task->result != NULL || task->earlier != NULL ? NL_RUN_FAILED
                   : task->dispatched_ms == 0                    ? NL_RUN_UNREACHED
                                                                 : NL_RUN_LOST;
    }
}

static int check_ended(struct nl_state *state, struct nl_run_rec *rec, const struct nl_task *task) {
    char why[256];
    rec->run.checking = false;
    if (task->state == NL_TASK_COMPLETED) {
        rec->run.checks++;
        return NL_OK;
    }
    if (rec->run.state != NL_RUN_GOES && rec->run.state != NL_RUN_PAUSED) {
        return NL_OK;
    }
    snprintf(why, sizeof why, "the check after batch %" PRIu32 " did not succeed (task %s)",
             rec->run.batch, task->id);
    return stop(state, rec, NL_RUN_STOPPED, why);
}

// Whoever gives a task such an id and says that it is of a run has taken a place that is marked
// otherwise.
static bool is_of(const struct nl_run *run, const struct nl_task *task) {
    char id[NL_RUN_TASK_ID_SIZE];
    uint32_t place = task->spec->run_place;
    nl_run_task_id(run->id, place, run->batch, id);
    return strcmp(id, task->id) == 0 &&
           (place == 0 ? run->checking
                       : place <= agents_of(run) && run->marks[place - 1] == NL_RUN_BEGUN);
}

int nl_runs_task_ended(struct nl_apply *a, const struct nl_task *task) {
    struct nl_state *state = a->state;
    uint32_t slot =
        task->spec->run[0] == '\0' ? NL_SLOT_NONE : nl_table_find(&state->runs, task->spec->run);
    if (slot == NL_SLOT_NONE || !is_of(&nl_run_at(state, slot)->run, task)) {
        return NL_OK;
    }
    struct nl_run_rec *rec;
    int rv = nl_run_edit(state, slot, &rec);
    if (rv != NL_OK) {
        return rv;
    }
    nl_run_note(state, rec);
    return task->spec->run_place == 0
               ? check_ended(state, rec, task)
               : mark(state, rec, task->spec->run_place - 1, mark_of(task, a->command->rules));
}

// ---- a new one ---------------------------------------------------------------

// Those that ended first make room.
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
    // It would run again on some agents, and call the others unreached.
    if (a->command->rules >= NL_STATE_RULES_RUN_IDS &&
        nl_state_run_id_taken(state, id, plan) != NULL) {
        *ret = NL_OUTCOME_CONFLICT;
        return NL_OK;
    }
    int rv = make_room(state, protobuf_c_message_get_packed_size(&plan->base), &room);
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
    struct nl_run_rec *rec;
    rv = nl_run_add(state, &record, &rec);
    free(marks);
    if (rv == NL_OK) {
        next_batch(&rec->run);
        nl_run_note(state, rec);
    }
    return rv;
}
