#include "server/jobs/job_rules.h"

#include <string.h>

#include "common/proto/messages.h"
#include "common/proto/runs.h"

typedef Nodelink__V1__RunPlan Plan;
typedef Nodelink__V1__Notify Notify;
typedef struct nl_plan_field Field;

static uint64_t numeric_field_value(const Plan *plan, const Field *field) {
    const ProtobufCFieldDescriptor *member = nl_plan_member(field);
    const void *value = (const char *)plan + member->offset;
    return member->type == PROTOBUF_C_TYPE_UINT64 ? *(const uint64_t *)value
                                                  : *(const uint32_t *)value;
}

// Returns the number of hosts for entry `i` of `counts`. The last entry repeats.
static size_t host_count_at(const uint32_t *counts, size_t n, size_t i, size_t n_agents) {
    size_t hosts = nl_run_agents_in(counts[i < n ? i : n - 1], n_agents);
    return hosts < n_agents ? hosts : n_agents;
}

static bool counts_within_limits(const Plan *rules, const Plan *plan, const Field *field) {
    size_t n, n_limits;
    const uint32_t *counts = nl_message_values(&plan->base, nl_plan_member(field), &n);
    const uint32_t *limits = nl_message_values(&rules->base, nl_plan_member(field), &n_limits);
    if (n == 0) {  // batch_by replaces the default batch size of a job with hooks
        return false;
    }
    for (size_t i = 0; i < n || i < n_limits; i++) {
        if (host_count_at(counts, n, i, plan->n_agents) >
            host_count_at(limits, n_limits, i, plan->n_agents)) {
            return false;
        }
    }
    return true;
}

static bool notifies_at_least_as_much(const Notify *rule, const Notify *notify) {
    bool found = true;
    for (size_t i = 0; found && i < rule->n_targets; i++) {
        found = false;
        for (size_t k = 0; !found && k < notify->n_targets; k++) {
            found = strcmp(rule->targets[i], notify->targets[k]) == 0;
        }
    }
    bool stuck_no_later = notify->stuck_ms == rule->stuck_ms ||
                          (notify->stuck_ms != 0 && notify->stuck_ms < rule->stuck_ms);
    return found && stuck_no_later && (notify->after <= 1 || notify->after <= rule->after) &&
           (!notify->once || rule->once) && (!notify->no_recovery || rule->no_recovery) &&
           (notify->output || !rule->output);
}

static bool plan_keeps_rule(const Plan *rules, const Plan *plan, const Field *field) {
    switch (field->kind) {
        case NL_PLAN_FIXED:
            return nl_message_same_field(&rules->base, &plan->base, field->name);
        case NL_PLAN_AT_MOST:
            return numeric_field_value(plan, field) <= numeric_field_value(rules, field);
        case NL_PLAN_AT_LEAST:
            return numeric_field_value(plan, field) >= numeric_field_value(rules, field);
        case NL_PLAN_HOSTS:
            return counts_within_limits(rules, plan, field);
        case NL_PLAN_NOTIFY:
            return notifies_at_least_as_much(rules->notify, plan->notify);
        default:
            return true;
    }
}

// Returns the plan with its defaults filled in, because a job's default limits restrict a request
// just as its explicit values do.
static Plan plan_with_defaults(const Plan *of) {
    Plan plan = *of;
    nl_plan_default_limits(&plan);
    plan.verify_ms = plan.verify != NULL ? nl_run_verify_ms(&plan) : 0;
    plan.reboot_ms = plan.reboot ? nl_run_reboot_ms(&plan) : 0;
    // With `ask`, the user can confirm the next batch at once, so no minimum pause is guaranteed.
    plan.pause_ms = plan.ask ? 0 : plan.pause_ms;
    return plan;
}

const char *nl_job_rules_loosened(const Plan *rules, const Plan *plan) {
    const Plan limits = plan_with_defaults(rules), asked = plan_with_defaults(plan);
    for (const Field *f = NL_PLAN_FIELDS; f->name != NULL; f++) {
        if (nl_message_has(&limits.base, f->name) && !plan_keeps_rule(&limits, &asked, f)) {
            return f->api_name;
        }
    }
    return NULL;
}
