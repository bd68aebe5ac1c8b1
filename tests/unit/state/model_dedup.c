// Implements deduplication in the reference model of the state machine. It tracks which commands of
// each proposer were already answered.

#include <stdlib.h>
#include <string.h>

#include "tests/unit/state/model.h"

struct model_proposer *model_proposer(struct model *model, const Nodelink__V1__Command *c) {
    for (int i = 0; i < MODEL_PROPOSERS; i++) {
        struct model_proposer *p = &model->proposers[i];
        if (!p->used) {
            p->used = true;
            p->id = c->proposer;
            p->boot = c->boot;
        }
        if (p->id == c->proposer) {
            return p;
        }
    }
    abort();
}

static uint32_t forget_below(struct model_proposer *p, uint64_t below) {
    uint32_t left = 0;
    p->done_below = below > p->done_below ? below : p->done_below;
    for (int i = 0; i <= MODEL_OUTCOMES; i++) {
        struct model_outcome *o = &p->outcomes[i];
        o->used = o->used && o->sequence >= p->done_below;
        left += o->used;
    }
    return left;
}

bool model_answered(struct model *model, struct model_proposer *p, const Nodelink__V1__Command *c) {
    if (c->boot < p->boot) {
        model->outcome = (struct nl_outcome){.code = NL_OUTCOME_STALE_BOOT};
        return true;
    }
    if (c->boot > p->boot) {
        memset(p->outcomes, 0, sizeof p->outcomes);
        p->boot = c->boot;
        p->done_below = 0;
    }
    if (c->sequence < p->done_below) {
        model->outcome = (struct nl_outcome){.code = NL_OUTCOME_STALE};
        model->duplicate = true;
        return true;
    }
    uint32_t n = 0;
    for (int i = 0; i <= MODEL_OUTCOMES; i++) {
        const struct model_outcome *o = &p->outcomes[i];
        n += o->used;
        if (o->used && o->sequence == c->sequence) {
            model->outcome = o->outcome;
            model->duplicate = true;
            return true;
        }
    }
    if (n >= model->limits.outcomes_per_proposer_max &&
        forget_below(p, c->ack_below) >= model->limits.outcomes_per_proposer_max) {
        model->outcome = (struct nl_outcome){.code = NL_OUTCOME_INVALID};
        return true;
    }
    return false;
}

void model_remember(struct model *model, struct model_proposer *p, const Nodelink__V1__Command *c) {
    for (int i = 0; i <= MODEL_OUTCOMES; i++) {
        if (!p->outcomes[i].used) {
            p->outcomes[i] = (struct model_outcome){true, c->sequence, model->outcome};
            break;
        }
    }
    forget_below(p, c->ack_below);
}
