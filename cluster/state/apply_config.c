// Applies a batch of configuration changes completely or not at all.

#include "cluster/state/draft.h"
#include "cluster/state/internal.h"
#include "cluster/state/runs/ownerless.h"

// Assigning `user_set` copies a step of any type, because Command and ConfigStep each hold their
// body in a union of message pointers with the same field numbers.
Nodelink__V1__Command nl_config_step_command(const Nodelink__V1__Command *batch,
                                             const Nodelink__V1__ConfigStep *step) {
    Nodelink__V1__Command command = *batch;
    command.body_case = (Nodelink__V1__Command__BodyCase)step->body_case;
    command.user_set = step->user_set;
    return command;
}

// Stops at the first step whose outcome is not the expected one.
static int apply_steps(struct nl_apply *a, const Nodelink__V1__ConfigBatch *m) {
    const Nodelink__V1__Command *batch = a->command;
    for (size_t i = 0; i < m->n_steps; i++) {
        const Nodelink__V1__Command command = nl_config_step_command(batch, m->steps[i]);
        a->command = &command;
        int rv = nl_apply_dispatch(a);
        a->command = batch;
        if (rv != NL_OK) {
            return rv;
        }
        if (a->outcome.code != (m->steps[i]->no_change ? NL_OUTCOME_NOTHING : NL_OUTCOME_OK)) {
            return nl_apply_done(a, NL_OUTCOME_CONFLICT, i);
        }
    }
    return nl_apply_done(a, NL_OUTCOME_OK, 0);
}

// No step creates or closes a run, so the index stays valid until the end of the batch.
static int index_open_runs(const struct nl_state *state, struct nl_refs *refs) {
    uint32_t slot = nl_order_first(&state->runs, NL_ORDER_LIFE, state->runs_open);
    int rv = NL_OK;
    while (rv == NL_OK && slot != NL_SLOT_NONE) {
        rv = nl_refs_add(refs, slot, NL_REF_SCHEDULE, nl_run_at(state, slot)->run.plan->schedule);
        slot = nl_order_next(&state->runs, NL_ORDER_LIFE, slot);
    }
    return rv;
}

static int apply_batch(struct nl_apply *a, const Nodelink__V1__ConfigBatch *m) {
    struct nl_batch batch = {0};
    a->batch = &batch;
    int rv = index_open_runs(a->state, &batch.open_runs);
    rv = rv == NL_OK ? apply_steps(a, m) : rv;
    a->batch = NULL;
    nl_refs_close(&batch.open_runs);
    return rv == NL_OK && batch.removed_user ? nl_runs_stop_ownerless(a) : rv;
}

// The steps are first tried on a private copy of the configuration (draft.h). The configuration may
// have changed since the proposer checked them, and an applied step cannot be undone.
int nl_apply_config_batch(struct nl_apply *a, const Nodelink__V1__ConfigBatch *m) {
    if (a->command->rules < NL_STATE_RULES_PLANS) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    struct nl_draft *draft = nl_draft_borrow(a->state);
    if (draft == NULL) {
        return NL_ENOMEM;
    }
    struct nl_apply trial = {
        .state = nl_draft_state(draft, a->state), .index = a->index, .command = a->command};
    trial.state->shares_schedules = true;
    int rv = apply_steps(&trial, m);
    nl_draft_free(draft);
    if (rv != NL_OK || trial.outcome.code != NL_OUTCOME_OK) {
        a->outcome = trial.outcome;
        return rv;
    }
    return apply_batch(a, m);
}
