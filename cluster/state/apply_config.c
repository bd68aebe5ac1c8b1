// Applies a batch of configuration changes completely or not at all.

#include "cluster/state/draft.h"
#include "cluster/state/internal.h"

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

// The steps are first tried on a private copy of the configuration (draft.h). The configuration may
// have changed since the proposer checked them, and an applied step cannot be undone.
int nl_apply_config_batch(struct nl_apply *a, const Nodelink__V1__ConfigBatch *m) {
    if (a->command->rules < NL_STATE_RULES_PLANS) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    struct nl_draft *draft = nl_draft_new(a->state);
    struct nl_apply trial = {.index = a->index, .command = a->command};
    int rv = draft != NULL ? 1 : NL_ENOMEM;
    while (rv > 0) {
        rv = nl_draft_copy(draft, a->state);
    }
    if (rv == NL_OK) {
        trial.state = nl_draft_state(draft, a->state);
        rv = apply_steps(&trial, m);
    }
    nl_draft_free(draft);
    if (rv != NL_OK || trial.outcome.code != NL_OUTCOME_OK) {
        a->outcome = trial.outcome;
        return rv;
    }
    return apply_steps(a, m);
}
