#include "common/proto/inherit.h"

#include "common/proto/messages.h"
#include "common/proto/plan.h"

typedef Nodelink__V1__RunPlan Plan;
typedef struct nl_plan_field Field;

void nl_job_rules_inherit(const Plan *rules, Plan *plan) {
    Plan offered = *rules;
    // `ask` (wait for confirmation) and `pause_ms` both control the wait between batches. If the
    // request sets either one, it inherits neither from the job.
    if (plan->ask || plan->pause_ms != 0) {
        offered.ask = false;
        offered.pause_ms = 0;
    }
    for (const Field *f = NL_PLAN_FIELDS; f->name != NULL; f++) {
        if (nl_plan_is_rule(f) && nl_message_has(&offered.base, f->name) &&
            !nl_message_has(&plan->base, f->name)) {
            nl_message_copy_field(&plan->base, &offered.base, f->name);
            plan->from_job[plan->n_from_job++] = nl_message_text(f->name);
        }
    }
}
