#include "cluster/state/runs/actions.h"

#include "cluster/state/compact.h"
#include "cluster/state/runs/pauses.h"

int nl_run_record_action(const struct nl_apply *a, struct nl_run *run,
                         Nodelink__V1__RunChange__Verb verb) {
    if (!nl_state_has(a->state, NL_FEATURE_RUN_ACTIONS) || a->command->actor == NULL) {
        return NL_OK;
    }
    Nodelink__V1__RunAction action = NODELINK__V1__RUN_ACTION__INIT;
    action.verb = verb;
    action.user = a->command->actor->user;
    action.time_ms = a->state->clock_ms;
    if (verb == NODELINK__V1__RUN_CHANGE__VERB__RESUME && nl_run_awaits_approval(run)) {
        action.approved_batch = run->batch + 1;
    }

    Nodelink__V1__RunActions all = NODELINK__V1__RUN_ACTIONS__INIT;
    Nodelink__V1__RunAction *latest[NL_RUN_ACTIONS_MAX];
    const Nodelink__V1__RunActions *old = run->actions != NULL ? run->actions : &all;
    size_t n = 0, dropped = 0;
    if (old->n_latest >= NL_RUN_ACTIONS_MAX) {
        dropped = old->n_latest - NL_RUN_ACTIONS_MAX + 1;
    }
    for (size_t i = dropped; i < old->n_latest; i++) {
        latest[n++] = old->latest[i];
    }
    latest[n++] = &action;
    all.omitted = old->omitted + (uint32_t)dropped;
    all.latest = latest;
    all.n_latest = n;

    Nodelink__V1__RunActions *copy = nl_message_compact(&all.base);
    if (copy == NULL) {
        return NL_ENOMEM;
    }
    nl_release(a->state, run->actions);
    run->actions = copy;
    return NL_OK;
}
