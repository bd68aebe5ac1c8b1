#include "server/jobs/plan_rules.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "common/proto/messages.h"
#include "common/proto/runs.h"

typedef Nodelink__V1__RunPlan Plan;

static const char *find_hook_problem(const Plan *plan) {
    bool named = (plan->before != NULL && plan->before->agent_id[0] != '\0') ||
                 (plan->after != NULL && plan->after->agent_id[0] != '\0');
    if ((plan->before != NULL || plan->after != NULL) && !named) {
        return "before and after need the agent that runs them; name it with --hooks-on, or in "
               "their field agent";
    }
    for (enum nl_plan_extra i = 0; i < NL_PLAN_EXTRAS; i++) {
        const Nodelink__V1__TaskSpec *spec = nl_plan_extra(plan, i);
        if (i != NL_PLAN_CHECK && i != NL_PLAN_VERIFY && spec != NULL &&
            (spec->input || spec->secrets != NULL || spec->builtin[0] != '\0' ||
             spec->docker != NULL)) {
            return "before, after and reboot_if must be plain commands, without input or secrets";
        }
    }
    return NULL;
}

bool nl_plan_rules_ok(const Plan *plan, char why[NL_SAVED_JOB_WHY]) {
    const char *of_steps = plan->n_steps > 0 ? nl_plan_rule_of_steps(plan) : NULL;
    if (of_steps != NULL) {
        snprintf(why, NL_SAVED_JOB_WHY,
                 "a job with steps cannot have the rule '%s'; set it in the job of the step",
                 of_steps);
        return false;
    }
    const char *problem = find_hook_problem(plan);
    if (problem == NULL && plan->pick != 0 && nl_plan_has_batches(plan)) {
        problem =
            "pick cannot be combined with batches, reboot, before or after; to run on one "
            "picked host at a time, set parallel to 1";
    }
    snprintf(why, NL_SAVED_JOB_WHY, "%s", nl_message_text(problem));
    return problem == NULL;
}

// A batch size is repeated after a batch without a success, so any size may meet any group.
static uint32_t largest_batch(const Plan *plan) {
    uint32_t size = plan->n_batches == 0 ? UINT32_MAX : 0, group = 0;
    for (size_t i = 0; i < plan->n_batches; i++) {
        uint32_t hosts = nl_run_agents_in(plan->batches[i], plan->n_agents);
        size = hosts > size ? hosts : size;
    }
    for (uint32_t start = 0; start < plan->n_agents;) {
        uint32_t end = nl_run_group_end(plan, start);
        group = end - start > group ? end - start : group;
        start = end;
    }
    return size < group ? size : group;
}

bool nl_plan_fits_hosts(const Plan *plan, char why[NL_SAVED_JOB_WHY]) {
    if ((plan->before != NULL || plan->after != NULL) &&
        largest_batch(plan) > NL_PLAN_HOOK_HOSTS_MAX) {
        snprintf(why, NL_SAVED_JOB_WHY,
                 "with before or after, a batch has at most %d hosts, but this one would have "
                 "%" PRIu32 "; use smaller batches",
                 NL_PLAN_HOOK_HOSTS_MAX, largest_batch(plan));
        return false;
    }
    // A retry picks only as many hosts as are still missing.
    if (plan->n_agents > 0 && plan->pick > plan->n_agents && plan->retry_of[0] == '\0') {
        snprintf(why, NL_SAVED_JOB_WHY,
                 "cannot pick %" PRIu32 " of %zu agents; select more agents, or pick fewer",
                 plan->pick, plan->n_agents);
        return false;
    }
    return true;
}
