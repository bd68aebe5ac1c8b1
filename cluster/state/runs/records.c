// Records of runs. The immutable plan is a protobuf message. The states of the hosts are in a
// separate array, so the cost of ending a task does not depend on the number of hosts.

#include "cluster/state/runs/guards.h"
#include "cluster/state/runs/internal.h"
#include "common/base/text.h"
#include "common/proto/upgrade.h"

static struct nl_run_rec *as_run(struct nl_rec *rec) {
    return NL_CONTAINER(rec, struct nl_run_rec, head);
}

static uint32_t slot_of(const struct nl_run *run) {
    return NL_CONTAINER(run, struct nl_run_rec, run)->head.slot;
}

static const struct nl_run *run_at(const struct nl_state *state, uint32_t slot) {
    return slot == NL_SLOT_NONE ? NULL : &nl_run_at(state, slot)->run;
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

bool nl_plan_is_upgrade(const Nodelink__V1__RunPlan *plan) {
    for (size_t i = 0; i < plan->spec->n_labels; i++) {
        if (strcmp(plan->spec->labels[i]->key, NL_UPGRADE_LABEL) == 0) {
            return true;
        }
    }
    return false;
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

// ---- steps and hosts ---------------------------------------------------------

const struct nl_run_step *nl_run_step_of(const struct nl_run *run, uint32_t i) {
    const struct nl_run_step *step = run->steps;
    while (step->end <= i && step + 1 < run->steps + run->n_steps) {
        step++;
    }
    return step;
}

const struct nl_run_step *nl_run_step(const struct nl_run *run) {
    return nl_run_step_of(run, run->batch_start);
}

bool nl_run_has_steps(const struct nl_run *run) {
    return run->steps->plan.step != 0;
}

bool nl_run_has_first_check(const struct nl_run *run) {
    return run->rules.ends_steps_as_batches && run->plan->check_step != 0 &&
           run->plan->check != NULL && run->begun == 0;
}

const Nodelink__V1__TaskSpec *nl_run_extra(const struct nl_run *run, enum nl_plan_extra which) {
    if (which == NL_PLAN_CHECK && nl_run_has_first_check(run)) {
        return run->plan->check;
    }
    return nl_plan_extra(&nl_run_step(run)->plan, which);
}

void nl_run_count_host(struct nl_run *run, uint32_t i, int change) {
    const struct nl_run_host host = run->hosts[i];
    run->n[run->marks[i]] += (uint32_t)change;
    if (host.outcome == NL_HOST_DUE) {
        run->due[host.phase] += (uint32_t)change;
    }
    if (host.outcome == NL_HOST_SKIPPED && host.cause == NL_CAUSE_BUSY) {
        run->busy += (uint32_t)change;
    }
    if (nl_run_host_is_kept_out(host)) {
        run->kept_out += (uint32_t)change;
    }
}

bool nl_run_is_parked(const struct nl_run *run, uint32_t i) {
    const struct nl_run_host host = run->hosts[i];
    return host.outcome == NL_HOST_DUE &&
           (host.phase == NL_PHASE_BEFORE || host.phase == NL_PHASE_COMMAND ||
            host.phase == NL_PHASE_AFTER);
}

bool nl_run_follow_up_due(const struct nl_run *run, uint32_t i) {
    return nl_run_host_is(run->hosts[i], NL_PHASE_REBOOT, NL_HOST_DUE) ||
           nl_run_host_is(run->hosts[i], NL_PHASE_VERIFY, NL_HOST_DUE);
}

uint32_t nl_run_follow_ups(const struct nl_run *run) {
    return run->due[NL_PHASE_REBOOT] + run->due[NL_PHASE_VERIFY];
}

uint32_t nl_run_working(const struct nl_run *run) {
    return run->n[NL_RUN_BEGUN] - run->due[NL_PHASE_BEFORE] - run->due[NL_PHASE_COMMAND] -
           run->due[NL_PHASE_AFTER];
}

uint32_t nl_run_spares(const struct nl_run *run) {
    uint32_t n = 0;
    for (uint32_t i = 0; run->n[NL_RUN_SKIPPED] > 0 && i < run->begun; i++) {
        n += nl_run_host_is_spare(run->hosts[i]);
    }
    return n;
}

uint32_t nl_run_size(const struct nl_run *run) {
    return (uint32_t)run->plan->n_agents - nl_run_spares(run);
}

// ---- records -----------------------------------------------------------------

void nl_run_rec_free(struct nl_state *state, void *record) {
    struct nl_run_rec *rec = record;
    nl_release(state, rec->run.plan);
    nl_release(state, rec->run.reason);
    nl_release(state, rec->run.scope);
    nl_release(state, rec->run.actions);
    nl_release(state, rec->run.steps);
    nl_release(state, rec->by_name);
    nl_release(state, rec);
}

// For each host: its state, its mark and its detail.
enum { HOST_BYTES = sizeof(struct nl_run_host) + 2 };

static size_t run_record_size(size_t agents, const char *id) {
    return sizeof(struct nl_run_rec) + HOST_BYTES * agents + strlen(id) + 1;
}

// Points the arrays and the id into the record's own storage after it is created or copied.
static void set_internal_pointers(struct nl_run_rec *rec, size_t agents) {
    rec->run.marks = rec->bytes;
    rec->run.details = rec->bytes + agents;
    rec->run.hosts = (struct nl_run_host *)(rec->bytes + 2 * agents);
    rec->run.id = (char *)rec->bytes + HOST_BYTES * agents;
}

// A host can wait for a phase only in the current batch, and if its step has that phase.
static bool host_ok(const struct nl_run *run, uint32_t i) {
    const struct nl_run_host host = run->hosts[i];
    const Nodelink__V1__RunPlan *plan = &nl_run_step(run)->plan;
    if (host.outcome != NL_HOST_DUE) {
        return true;
    }
    if (nl_run_is_parked(run, i) && i < run->batch_start) {
        return false;
    }
    switch (host.phase) {
        case NL_PHASE_BEFORE:
            return plan->before != NULL;
        case NL_PHASE_VERIFY:
            return plan->verify != NULL || host.cause == NL_CAUSE_RECHECK;
        case NL_PHASE_AFTER:
            return plan->after != NULL;
        default:
            return host.phase != NL_PHASE_CONDITION && host.phase != NL_PHASE_DONE;
    }
}

static int load_run_steps(const struct nl_state *state, struct nl_run *run,
                          const Nodelink__V1__RunProgress *p) {
    run->format = nl_run_format_of(p);
    run->extended = p->extended;
    if (run->plan->spec == NULL || (p->extended && (run->format == NL_RUN_FORMAT_MARKS ||
                                                    !nl_run_extended_plan_ok(run->plan)))) {
        return NL_ECORRUPT;
    }
    if (p->scope != NULL && (run->scope = nl_message_compact(&p->scope->base)) == NULL) {
        return NL_ENOMEM;
    }
    run->n_steps = nl_run_count_steps(run->plan, p->extended);
    run->steps = calloc(run->n_steps, sizeof *run->steps);
    if (run->steps == NULL) {
        return NL_ENOMEM;
    }
    nl_run_normalize(state, run);
    return NL_OK;
}

// A run can end before the check of an earlier step has passed, and yet have results for its hosts.
static bool has_check(const struct nl_run *run) {
    return nl_run_step(run)->plan.check != NULL ||
           (run->plan->check_step != 0 && run->plan->check != NULL);
}

// Loads progress from a snapshot, which has not been validated yet.
static int load_run_progress(struct nl_run *run, const Nodelink__V1__RunProgress *p) {
    run->batch_start = p->batch_start;
    run->begun = p->begun;
    if (p->state < NL_RUN_GOES || p->state > NL_RUN_ENDED || p->hook >= NL_PLAN_HOOKS ||
        !nl_run_load_hosts(run, p) || (p->unchecked && !has_check(run))) {
        return NL_ECORRUPT;
    }
    for (uint32_t i = 0; i < run->plan->n_agents; i++) {
        if (!host_ok(run, i)) {
            return NL_ECORRUPT;
        }
        nl_run_count_host(run, i, 1);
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
    run->checks = p->checks;
    run->checking = p->checking;
    run->told = p->told;
    run->failing = p->failing;
    run->stuck = p->stuck;
    run->report_failing_ms = p->report_failing_ms;
    run->report_stuck_ms = p->report_stuck_ms;
    run->last_pause = p->last_pause;
    run->reduced_from = p->reduced_from;
    if (p->actions != NULL && (run->actions = nl_message_compact(&p->actions->base)) == NULL) {
        return NL_ENOMEM;
    }
    return nl_text_copy(p->reason, &run->reason);
}

static int insert_run_record(struct nl_state *state, struct nl_run_rec *rec) {
    int rv = nl_slot_set_reserve(&state->lost_runs, &state->runs);
    rv = rv == NL_OK ? nl_slot_set_reserve(&state->retries, &state->runs) : rv;
    rv = rv == NL_OK ? nl_table_add(state, &state->runs, &rec->head, 0) : rv;
    if (rv != NL_OK) {
        return rv;
    }
    const struct nl_run *run = &rec->run;
    uint32_t slot = rec->head.slot;
    bool over = run->finished_ms != 0;
    nl_order_add(&state->runs, NL_ORDER_ALL, &state->runs.root, slot, run->created_ms);
    nl_order_add(&state->runs, NL_ORDER_LIFE, over ? &state->runs_over : &state->runs_open, slot,
                 over ? run->finished_ms : run->created_ms);
    nl_slot_set_put(&state->lost_runs, slot, run->n[NL_RUN_LOST] > 0);
    nl_slot_set_put(&state->retries, slot, run->plan->retry_of[0] != '\0');
    bool scheduled = run->plan->schedule[0] != '\0';
    const char *producer = scheduled ? run->plan->schedule : run->plan->spec->submitted_by;
    rec->producer = nl_hash_bytes(producer, strlen(producer)).lo << 1 | scheduled;
    rec->plan_bytes = (uint32_t)protobuf_c_message_get_packed_size(&run->plan->base);
    state->runs_bytes += rec->plan_bytes;
    rec->plan_hash = nl_hash_run_plan(run);
    nl_rehash(state, &rec->head, nl_hash_run(run, rec->plan_hash));
    return NL_OK;
}

static int compare_hosts(const void *a, const void *b, void *agents) {
    uint32_t i = *(const uint32_t *)a, j = *(const uint32_t *)b;
    int order = strcmp(((char **)agents)[i], ((char **)agents)[j]);
    return order != 0 ? order : (i > j) - (i < j);
}

static int index_hosts(struct nl_run_rec *rec) {
    const Nodelink__V1__RunPlan *plan = rec->run.plan;
    bool needed = plan->task_key[0] != '\0' || nl_run_plan_is_extended(plan);
    if (!needed || rec->run.finished_ms != 0) {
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

uint32_t nl_run_find_host(const struct nl_run *run, const char *agent_id, uint32_t from) {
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
        if (by_name[low] >= from) {
            return by_name[low];
        }
    }
    return (uint32_t)run->plan->n_agents;
}

int nl_run_add(struct nl_state *state, const Nodelink__V1__RunRecord *m, struct nl_run_rec **ret) {
    size_t n = m->plan->n_agents;
    struct nl_run_rec *rec = calloc(1, run_record_size(n, m->id));
    if (rec == NULL) {
        return NL_ENOMEM;
    }
    set_internal_pointers(rec, n);
    memcpy(rec->run.id, m->id, strlen(m->id) + 1);
    rec->run.created_ms = m->created_ms;
    rec->run.plan = nl_message_compact(&m->plan->base);
    int rv = rec->run.plan == NULL ? NL_ENOMEM : load_run_steps(state, &rec->run, m->progress);
    rv = rv == NL_OK ? load_run_progress(&rec->run, m->progress) : rv;
    rec->follow_ups_below = (uint32_t)n;
    rv = rv == NL_OK ? index_hosts(rec) : rv;
    rv = rv == NL_OK ? insert_run_record(state, rec) : rv;
    if (rv != NL_OK) {
        free(rec->run.plan);
        free(rec->run.reason);
        free(rec->run.scope);
        free(rec->run.actions);
        free(rec->run.steps);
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
    struct nl_rec *head;
    int rv = nl_table_edit(state, &state->runs, slot, run_record_size(agents, run->id), &head);
    if (rv == NL_OK) {
        *ret = as_run(head);
        set_internal_pointers(*ret, agents);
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
    state->runs_bytes -= rec->plan_bytes;
    nl_slot_set_put(&state->lost_runs, slot, false);
    nl_slot_set_put(&state->retries, slot, false);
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
    nl_run_save_hosts(run, progress);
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
    progress->reduced_from = run->reduced_from;
    progress->actions = run->actions;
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

uint32_t nl_run_failures(const struct nl_run *run) {
    return run->n[NL_RUN_FAILED] + run->n[NL_RUN_TIMED_OUT] + run->n[NL_RUN_LOST] +
           run->n[NL_RUN_UNREACHED];
}

uint32_t nl_run_paused(const struct nl_run *run) {
    uint32_t n = run->n[NL_RUN_SKIPPED];
    for (uint32_t i = 0; n > 0 && i < run->begun; i++) {
        const struct nl_run_host host = run->hosts[i];
        n -= host.outcome == NL_HOST_SKIPPED &&
             (host.cause == NL_CAUSE_GONE || host.cause == NL_CAUSE_RUN_ENDED ||
              host.cause == NL_CAUSE_OTHER_BOOT || nl_run_host_is_spare(host));
    }
    return n;
}
