// Records of runs. The immutable plan is a protobuf message. Each agent's status in the run (its
// mark) is in a separate array, so the cost of ending a task does not depend on the number of
// agents.

#include "cluster/state/orphans.h"
#include "cluster/state/run_internal.h"
#include "common/base/text.h"

static struct nl_run_rec *as_run(struct nl_rec *rec) {
    return NL_CONTAINER(rec, struct nl_run_rec, head);
}

static uint32_t slot_of(const struct nl_run *run) {
    return NL_CONTAINER(run, struct nl_run_rec, run)->head.slot;
}

static const struct nl_run *run_at(const struct nl_state *state, uint32_t slot) {
    return slot == NL_SLOT_NONE ? NULL : &nl_run_at(state, slot)->run;
}

static const struct nl_task *find_task_with_host_id(const struct nl_state *state,
                                                    const char *run_id, uint32_t place,
                                                    Nodelink__V1__RunDetail phase) {
    char id[NL_RUN_TASK_ID_SIZE];
    nl_run_host_task_id(run_id, place, phase, id);
    return nl_state_task(state, id);
}

static const struct nl_task *find_task_of_extras(const struct nl_state *state, const char *run_id,
                                                 uint32_t number) {
    static const Nodelink__V1__RunDetail PHASES[] = {DETAIL(BOOTING), DETAIL(VERIFYING),
                                                     DETAIL(CONDITION)};
    const struct nl_task *task = NULL;
    char id[NL_RUN_TASK_ID_SIZE];
    for (size_t i = 0; task == NULL && i < sizeof PHASES / sizeof *PHASES; i++) {
        task = find_task_with_host_id(state, run_id, number, PHASES[i]);
    }
    for (enum nl_plan_extra hook = 0; task == NULL && hook < NL_PLAN_HOOKS; hook++) {
        nl_run_hook_id(run_id, hook, number, id);
        task = nl_state_task(state, id);
    }
    return task;
}

const struct nl_task *nl_state_run_id_taken(const struct nl_state *state, const char *run_id,
                                            const Nodelink__V1__RunPlan *plan) {
    const struct nl_task *task = NULL;
    char id[NL_RUN_TASK_ID_SIZE];
    bool safe = nl_state_is_safe(state);
    bool extended = nl_state_has_shells(state) && nl_run_plan_is_extended(plan);
    // Try every task id that the run could use. Checks between batches are numbered by batch, and
    // the loop covers them too because there are no more batches than agents.
    for (uint32_t n = 1; task == NULL && n <= plan->n_agents; n++) {
        task = find_task_with_host_id(state, run_id, n, DETAIL(NONE));
        if (task == NULL && safe && plan->reboot) {
            task = find_task_with_host_id(state, run_id, n, DETAIL(BOOTING));
        }
        if (task == NULL && safe && plan->verify != NULL) {
            task = find_task_with_host_id(state, run_id, n, DETAIL(VERIFYING));
        }
        if (task == NULL && plan->check != NULL) {
            nl_run_hook_id(run_id, NL_PLAN_CHECK, n, id);
            task = nl_state_task(state, id);
        }
        if (task == NULL && extended) {
            task = find_task_of_extras(state, run_id, n);
        }
    }
    return task;
}

// ---- validation --------------------------------------------------------------

static bool count_ok(uint32_t count) {
    uint32_t percent = count & ~NL_STATE_PERCENT;
    return count != 0 && ((count & NL_STATE_PERCENT) == 0 || (percent > 0 && percent <= 100));
}

static bool counts_ok(const Nodelink__V1__RunPlan *plan) {
    for (size_t i = 0; i < plan->n_batches; i++) {
        if (!count_ok(plan->batches[i])) {
            return false;
        }
    }
    return plan->n_batches <= NL_STATE_RUN_BATCHES_MAX &&
           (plan->failures_max == 0 || count_ok(plan->failures_max));
}

// Validates a run's plan. It does not check for duplicate agents, which the node that proposes the
// run has already excluded.
bool nl_run_plan_ok(const Nodelink__V1__RunPlan *plan) {
    if (plan->spec == NULL || plan->n_agents == 0 || plan->n_agents > NL_STATE_RUN_AGENTS_MAX ||
        !counts_ok(plan) || plan->spec->run[0] != '\0') {
        return false;
    }
    for (size_t i = 0; i < plan->n_agents; i++) {
        if (!nl_text_id_ok(plan->agents[i])) {
            return false;
        }
    }
    Nodelink__V1__TaskSpec spec = *plan->spec;
    spec.agent_id = plan->agents[0];
    return nl_task_spec_ok(&spec) && (plan->check == NULL || nl_task_spec_ok(plan->check)) &&
           protobuf_c_message_get_packed_size(&plan->base) <= NL_STATE_RUN_BYTES_MAX;
}

bool nl_run_plan_is_extended(const Nodelink__V1__RunPlan *plan) {
    return plan->pick != 0 || plan->before != NULL || plan->after != NULL ||
           plan->reboot_if != NULL || plan->n_step_plans > 0;
}

static bool part_ok(const Nodelink__V1__RunPlan *part) {
    bool picks_ok = part->pick == 0 || (part->pick <= part->n_agents && !nl_plan_has_batches(part));
    return picks_ok && part->task_key[0] == '\0' && nl_run_plan_ok(part);
}

bool nl_run_extended_plan_ok(const Nodelink__V1__RunPlan *plan) {
    size_t at = 0;
    for (size_t i = 0; i < plan->n_step_plans; i++) {
        const Nodelink__V1__RunPlan *step = plan->step_plans[i];
        if (!part_ok(step) || step->step == 0 || step->step > plan->n_steps ||
            step->n_agents > plan->n_agents - at) {
            return false;
        }
        for (size_t k = 0; k < step->n_agents; k++) {
            if (strcmp(step->agents[k], plan->agents[at++]) != 0) {
                return false;
            }
        }
    }
    return part_ok(plan) && plan->n_step_plans <= NL_PLAN_STEPS_MAX &&
           (plan->n_step_plans == 0 || at == plan->n_agents);
}

// ---- steps and phases --------------------------------------------------------

struct nl_run_part nl_run_part_of(const struct nl_run *run, uint32_t i) {
    if (!run->extended) {
        return (struct nl_run_part){run->plan, 0, (uint32_t)run->plan->n_agents};
    }
    return nl_run_part_at(run->plan, i);
}

struct nl_run_part nl_run_part(const struct nl_run *run) {
    return nl_run_part_of(run, run->batch_start);
}

const Nodelink__V1__TaskSpec *nl_run_extra(const struct nl_run *run, enum nl_plan_extra which) {
    bool known = run->extended || which == NL_PLAN_CHECK || which == NL_PLAN_VERIFY;
    return known ? nl_plan_extra(nl_run_part(run).plan, which) : NULL;
}

void nl_run_count_detail(struct nl_run *run, uint8_t detail, int change) {
    if (detail == DETAIL(AWAITS_BEFORE)) {
        run->awaits_before += (uint32_t)change;
    } else if (detail == DETAIL(READY)) {
        run->ready += (uint32_t)change;
    } else if (detail == DETAIL(AWAITS_AFTER)) {
        run->awaits_after += (uint32_t)change;
    }
}

bool nl_run_is_parked(const struct nl_run *run, uint32_t i) {
    return run->extended && run->details[i] >= DETAIL(AWAITS_BEFORE) &&
           run->details[i] <= DETAIL(AWAITS_AFTER);
}

uint32_t nl_run_working(const struct nl_run *run) {
    return run->n[NL_RUN_BEGUN] - run->awaits_before - run->ready - run->awaits_after;
}

uint32_t nl_run_size(const struct nl_run *run) {
    uint32_t n = (uint32_t)run->plan->n_agents;
    for (uint32_t i = 0; run->extended && i < run->begun; i++) {
        n -= nl_run_is_unused((Nodelink__V1__RunDetail)run->details[i]);
    }
    return n;
}

// ---- records -----------------------------------------------------------------

void nl_run_rec_free(struct nl_state *state, void *record) {
    struct nl_run_rec *rec = record;
    nl_release(state, rec->run.plan);
    nl_release(state, rec->run.reason);
    nl_release(state, rec->run.scope);
    nl_release(state, rec->by_name);
    nl_release(state, rec);
}

static size_t run_record_size(size_t agents, const char *id) {
    return sizeof(struct nl_run_rec) + 2 * agents + strlen(id) + 1;
}

// Points marks, details and id into the record's own storage after it is created or copied.
static void set_internal_pointers(struct nl_run_rec *rec, size_t agents, bool has_details) {
    rec->run.marks = rec->bytes;
    rec->run.details = has_details ? rec->bytes + agents : NULL;
    rec->run.id = (char *)rec->bytes + 2 * agents;
}

// A host can be in one of the newer phases only in the current batch, and if that has the command.
static bool extended_detail_ok(const struct nl_run *run, uint32_t i) {
    uint8_t detail = run->details[i];
    if (!run->extended || detail < DETAIL(CONDITION) || detail > DETAIL(PASSED_OVER)) {
        return false;
    }
    if (detail > DETAIL(AWAITS_AFTER)) {
        return true;
    }
    return run->marks[i] == NL_RUN_BEGUN && i >= run->batch_start &&
           (detail != DETAIL(AWAITS_BEFORE) || nl_run_extra(run, NL_PLAN_BEFORE) != NULL) &&
           (detail != DETAIL(AWAITS_AFTER) || nl_run_extra(run, NL_PLAN_AFTER) != NULL);
}

static bool load_run_details(struct nl_run *run, const ProtobufCBinaryData *details) {
    if (details->len != 0 && details->len != run->plan->n_agents) {
        return false;
    }
    for (uint32_t i = 0; i < details->len; i++) {
        uint8_t detail = run->details[i] = details->data[i];
        bool phase = detail >= DETAIL(REBOOTED) && detail <= DETAIL(VERIFYING);
        bool known =
            detail <= DETAIL(NOT_VERIFIED) || detail == DETAIL(GONE) || extended_detail_ok(run, i);
        if (!known || (phase && run->marks[i] != NL_RUN_BEGUN) ||
            (detail == DETAIL(VERIFY_DUE) && nl_run_extra(run, NL_PLAN_VERIFY) == NULL)) {
            return false;
        }
        run->follow_ups += nl_run_follow_up_due(run, i);
        run->busy += detail == DETAIL(BUSY);
        nl_run_count_detail(run, detail, 1);
    }
    return true;
}

// Loads progress from a snapshot, which has not been validated yet.
static int load_run_progress(struct nl_run_rec *rec, const Nodelink__V1__RunProgress *p) {
    struct nl_run *run = &rec->run;
    if (p->marks.len != run->plan->n_agents || p->state < NL_RUN_GOES || p->state > NL_RUN_ENDED) {
        return NL_ECORRUPT;
    }
    for (size_t i = 0; i < p->marks.len; i++) {
        if (p->marks.data[i] >= NL_RUN_MARKS) {
            return NL_ECORRUPT;
        }
        run->marks[i] = p->marks.data[i];
        run->n[run->marks[i]]++;
    }
    if (p->hook >= NL_PLAN_HOOKS ||
        (p->extended && (p->details.len == 0 || !nl_run_extended_plan_ok(run->plan)))) {
        return NL_ECORRUPT;
    }
    run->extended = p->extended;
    run->batch_start = p->batch_start;
    if (!load_run_details(run, &p->details) ||
        (p->unchecked && nl_run_extra(run, NL_PLAN_CHECK) == NULL)) {
        return NL_ECORRUPT;
    }
    run->hook = p->hook;
    run->unchecked = p->unchecked;
    run->prepared = p->prepared;
    run->skipped_earlier = p->skipped_earlier;
    run->stage = p->stage;
    run->held = p->held;
    run->state = (enum nl_run_state)p->state;
    run->version = p->version;
    run->finished_ms = p->finished_ms;
    run->resume_ms = p->resume_ms;
    run->batch = p->batch;
    run->batch_end = p->batch_end;
    run->begun = p->begun;
    run->checks = p->checks;
    run->checking = p->checking;
    run->told = p->told;
    run->failing = p->failing;
    run->stuck = p->stuck;
    run->report_failing_ms = p->report_failing_ms;
    run->report_stuck_ms = p->report_stuck_ms;
    run->last_pause = p->last_pause;
    if (p->scope != NULL && (run->scope = nl_message_compact(&p->scope->base)) == NULL) {
        return NL_ENOMEM;
    }
    return nl_text_copy(p->reason, &run->reason);
}

static int insert_run_record(struct nl_state *state, struct nl_run_rec *rec) {
    int rv = nl_table_add(state, &state->runs, &rec->head, 0);
    if (rv != NL_OK) {
        return rv;
    }
    const struct nl_run *run = &rec->run;
    uint32_t slot = rec->head.slot;
    bool over = run->finished_ms != 0;
    nl_order_add(&state->runs, NL_ORDER_ALL, &state->runs.root, slot, run->created_ms);
    nl_order_add(&state->runs, NL_ORDER_LIFE, over ? &state->runs_over : &state->runs_open, slot,
                 over ? run->finished_ms : run->created_ms);
    state->runs_bytes += protobuf_c_message_get_packed_size(&run->plan->base);
    rec->plan_hash = nl_hash_run_plan(run);
    nl_rehash(state, &rec->head, nl_hash_run(run, rec->plan_hash));
    return NL_OK;
}

static int compare_hosts(const void *a, const void *b, void *agents) {
    uint32_t i = *(const uint32_t *)a, j = *(const uint32_t *)b;
    int order = strcmp(((char **)agents)[i], ((char **)agents)[j]);
    return order != 0 ? order : (i > j) - (i < j);
}

// A task with an idempotency key does not say which host of the run it is for.
static int index_hosts(struct nl_run_rec *rec) {
    const Nodelink__V1__RunPlan *plan = rec->run.plan;
    if (plan->task_key[0] == '\0' || rec->run.finished_ms != 0) {
        return NL_OK;
    }
    rec->by_name = calloc(plan->n_agents, sizeof *rec->by_name);
    if (rec->by_name == NULL) {
        return NL_ENOMEM;
    }
    for (uint32_t i = 0; i < plan->n_agents; i++) {
        rec->by_name[i] = i;
    }
    qsort_r(rec->by_name, plan->n_agents, sizeof *rec->by_name, compare_hosts,
            (void *)plan->agents);
    return NL_OK;
}

uint32_t nl_run_find_begun(const struct nl_run *run, const char *agent_id) {
    const uint32_t *by_name = NL_CONTAINER(run, struct nl_run_rec, run)->by_name;
    char *const *agents = run->plan->agents;
    size_t low = 0, high = run->plan->n_agents;
    assert(by_name != NULL);
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (strcmp(agents[by_name[middle]], agent_id) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    for (; low < run->plan->n_agents && strcmp(agents[by_name[low]], agent_id) == 0; low++) {
        if (by_name[low] < run->begun && run->marks[by_name[low]] == NL_RUN_BEGUN) {
            return by_name[low] + 1;
        }
    }
    return 0;
}

int nl_run_add(struct nl_state *state, const Nodelink__V1__RunRecord *m, struct nl_run_rec **ret) {
    size_t n = m->plan->n_agents;
    struct nl_run_rec *rec = calloc(1, run_record_size(n, m->id));
    if (rec == NULL) {
        return NL_ENOMEM;
    }
    set_internal_pointers(rec, n, m->progress->details.len > 0);
    memcpy(rec->run.id, m->id, strlen(m->id) + 1);
    rec->run.created_ms = m->created_ms;
    rec->run.plan = nl_message_compact(&m->plan->base);
    int rv = rec->run.plan == NULL ? NL_ENOMEM : load_run_progress(rec, m->progress);
    rec->follow_ups_below = (uint32_t)n;
    rv = rv == NL_OK ? index_hosts(rec) : rv;
    rv = rv == NL_OK ? insert_run_record(state, rec) : rv;
    if (rv != NL_OK) {
        free(rec->run.plan);
        free(rec->run.reason);
        free(rec->run.scope);
        free(rec->by_name);
        free(rec);
        return rv;
    }
    *ret = rec;
    return NL_OK;
}

struct nl_run_rec *nl_run_at(const struct nl_state *state, uint32_t slot) {
    return as_run(nl_table_get(&state->runs, slot));
}

int nl_run_edit(struct nl_state *state, uint32_t slot, struct nl_run_rec **ret) {
    const struct nl_run *run = &nl_run_at(state, slot)->run;
    size_t agents = run->plan->n_agents;
    bool has_details = run->details != NULL;
    struct nl_rec *head;
    int rv = nl_table_edit(state, &state->runs, slot, run_record_size(agents, run->id), &head);
    if (rv == NL_OK) {
        *ret = as_run(head);
        set_internal_pointers(*ret, agents, has_details);
    }
    return rv;
}

int nl_run_touch(struct nl_state *state, const struct nl_run *run, struct nl_run_rec **ret) {
    int rv = nl_run_edit(state, slot_of(run), ret);
    if (rv == NL_OK) {
        nl_run_note(state, *ret);
    }
    return rv;
}

int nl_run_remove(struct nl_state *state, uint32_t slot) {
    struct nl_run_rec *rec = nl_run_at(state, slot);
    assert(rec->run.finished_ms != 0 && !rec->due);
    nl_order_remove(&state->runs, NL_ORDER_LIFE, &state->runs_over, slot);
    state->runs_bytes -= protobuf_c_message_get_packed_size(&rec->run.plan->base);
    return nl_table_delete(state, &state->runs, slot);
}

void nl_run_to_message(const struct nl_run *run, Nodelink__V1__RunRecord *record,
                       Nodelink__V1__RunProgress *progress) {
    nodelink__v1__run_record__init(record);
    nodelink__v1__run_progress__init(progress);
    record->id = run->id;
    record->created_ms = run->created_ms;
    record->plan = run->plan;
    record->progress = progress;
    progress->state = run->state;
    progress->version = run->version;
    progress->finished_ms = run->finished_ms;
    progress->resume_ms = run->resume_ms;
    progress->batch = run->batch;
    progress->batch_end = run->batch_end;
    progress->begun = run->begun;
    progress->checks = run->checks;
    progress->checking = run->checking;
    progress->told = run->told;
    progress->reason = run->reason != NULL ? run->reason : (char *)protobuf_c_empty_string;
    progress->marks.data = run->marks;
    progress->marks.len = run->plan->n_agents;
    progress->details.data = run->details;
    progress->details.len = run->details != NULL ? run->plan->n_agents : 0;
    progress->stage = run->stage;
    progress->batch_start = run->batch_start;
    progress->held = run->held;
    progress->scope = run->scope;
    progress->failing = run->failing;
    progress->stuck = run->stuck;
    progress->report_failing_ms = run->report_failing_ms;
    progress->report_stuck_ms = run->report_stuck_ms;
    progress->extended = run->extended;
    progress->hook = run->hook;
    progress->unchecked = run->unchecked;
    progress->prepared = run->prepared;
    progress->skipped_earlier = run->skipped_earlier;
    progress->last_pause = run->last_pause;
}

// ---- queries -----------------------------------------------------------------

const struct nl_run *nl_state_run(const struct nl_state *state, const char *run_id) {
    return run_at(state, nl_table_find(&state->runs, run_id));
}

const struct nl_run *nl_state_run_next_older(const struct nl_state *state,
                                             const struct nl_run *after) {
    const struct nl_table *runs = &state->runs;
    return run_at(state, after == NULL ? nl_order_last(runs, NL_ORDER_ALL, runs->root)
                                       : nl_order_prev(runs, NL_ORDER_ALL, slot_of(after)));
}

const struct nl_run *nl_state_run_older(const struct nl_state *state, uint64_t created_ms,
                                        const char *id) {
    const struct nl_table *runs = &state->runs;
    return run_at(state, nl_order_below(runs, NL_ORDER_ALL, runs->root, created_ms, id));
}

const struct nl_run *nl_state_run_open_next(const struct nl_state *state,
                                            const struct nl_run *after) {
    const struct nl_table *runs = &state->runs;
    return run_at(state, after == NULL ? nl_order_first(runs, NL_ORDER_LIFE, state->runs_open)
                                       : nl_order_next(runs, NL_ORDER_LIFE, slot_of(after)));
}

uint64_t nl_state_oldest_run_ms(const struct nl_state *state) {
    uint32_t slot =
        nl_orphans_skip_runs(state, nl_order_first(&state->runs, NL_ORDER_LIFE, state->runs_over));
    return slot == NL_SLOT_NONE ? 0 : nl_run_at(state, slot)->run.finished_ms;
}

uint32_t nl_run_failures(const struct nl_run *run) {
    return run->n[NL_RUN_FAILED] + run->n[NL_RUN_TIMED_OUT] + run->n[NL_RUN_LOST] +
           run->n[NL_RUN_UNREACHED];
}

uint32_t nl_run_paused(const struct nl_run *run) {
    uint32_t n = run->n[NL_RUN_SKIPPED];
    for (uint32_t i = 0; n > 0 && run->details != NULL && i < run->begun; i++) {
        n -= run->details[i] == DETAIL(GONE) || run->details[i] >= DETAIL(NOT_STARTED);
    }
    return n;
}
