// Creates a run from its plan.
#include "cluster/state/runs/guards.h"
#include "cluster/state/runs/internal.h"
#include "cluster/state/runs/lock_queue.h"
#include "cluster/state/runs/retention.h"

typedef Nodelink__V1__RunPlan Plan;

static int add_run(struct nl_apply *a, const char *id, const Plan *plan,
                   const struct nl_run_admission *admission) {
    struct nl_state *state = a->state;
    Nodelink__V1__RunProgress progress = NODELINK__V1__RUN_PROGRESS__INIT;
    Nodelink__V1__RunRecord record = NODELINK__V1__RUN_RECORD__INIT;
    // Zeros stand for a waiting host in every format.
    struct nl_run_host *hosts = calloc(plan->n_agents, sizeof *hosts);
    if (hosts == NULL) {
        return NL_ENOMEM;
    }
    record.id = (char *)(uintptr_t)id;
    record.created_ms = state->clock_ms;
    record.plan = (Plan *)(uintptr_t)plan;
    record.progress = &progress;
    const struct nl_run empty = {.plan = record.plan,
                                 .format = admission->format,
                                 .hosts = hosts,
                                 .marks = (uint8_t *)hosts,
                                 .details = (uint8_t *)hosts};
    nl_run_save_hosts(&empty, &progress);
    progress.state = NL_RUN_GOES;
    progress.extended = admission->has_hooks && nl_run_plan_is_extended(plan);
    progress.unchecked = admission->has_hooks && nl_retry_must_check(state, plan);
    Nodelink__V1__RunScope scope = nl_run_scope(a, plan);
    progress.scope = admission->has_scope ? &scope : NULL;
    struct nl_run_rec *rec = NULL;
    int rv = nl_scope_mark_ephemeral(state, plan, &scope.ephemeral);
    rv = rv == NL_OK ? nl_run_add(state, &record, &rec) : rv;
    free(scope.ephemeral.data);
    free(hosts);
    if (rv == NL_OK) {
        rec->run.unchecked |= nl_run_has_first_check(&rec->run);
        nl_run_start_batch(&rec->run);
        nl_run_note(state, rec);
    }
    return rv;
}

static bool has_valid_options(const Plan *plan) {
    if (!nl_run_plan_is_extended(plan) && plan->n_steps == 0) {
        return true;
    }
    return nl_run_extended_plan_ok(plan) && (plan->n_steps == 0 || plan->n_step_plans > 0);
}

int nl_run_create(struct nl_apply *a, const char *id, const Plan *plan, enum nl_outcome_code *ret) {
    struct nl_state *state = a->state;
    const struct nl_run_admission admission = nl_run_admission(a);
    uint32_t known = nl_table_find(&state->runs, id);
    bool room;
    if (known != NL_SLOT_NONE) {
        int same = nl_plan_same(plan, nl_run_at(state, known)->run.plan, a->command->rules);
        *ret = same == 1 ? NL_OUTCOME_EXISTED : NL_OUTCOME_CONFLICT;
        return same < 0 ? same : NL_OK;
    }
    if (admission.has_hooks && !has_valid_options(plan)) {
        *ret = NL_OUTCOME_INVALID;
        return NL_OK;
    }
    // Reject a run whose task ids are already in use. Otherwise it would repeat the command on some
    // agents and report the others as unreached.
    if ((admission.checks_task_ids && nl_state_run_id_taken(state, id, plan) != NULL) ||
        (admission.checks_run_ids && nl_run_ids_overlap(state, id, plan))) {
        *ret = NL_OUTCOME_CONFLICT;
        return NL_OK;
    }
    char why[NL_RUN_OBSTACLE_WHY], waiter[NL_LOCK_WAITER_KEY_SIZE];
    nl_lock_waiter_key(id, plan->spec->submitted_by, waiter);
    *ret = NL_OUTCOME_OK;
    int rv = admission.checks_obstacles ? nl_run_obstacle_of_waiter(state, plan, waiter, ret, why)
                                        : NL_OK;
    if (rv != NL_OK || *ret != NL_OUTCOME_OK) {
        return rv;
    }
    rv = nl_runs_make_room(state, protobuf_c_message_get_packed_size(&plan->base), &room);
    *ret = room ? NL_OUTCOME_OK : NL_OUTCOME_LIMIT;
    if (rv != NL_OK || !room) {
        return rv;
    }
    rv = nl_lock_taken(state, plan->lock, waiter);
    return rv == NL_OK ? add_run(a, id, plan, &admission) : rv;
}
