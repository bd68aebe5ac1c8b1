#include "common/proto/plan.h"

#include <string.h>

#include "common/proto/display.h"
#include "common/proto/messages.h"

typedef Nodelink__V1__RunPlan Plan;
typedef Nodelink__V1__TaskSpec Spec;

const struct nl_plan_field NL_PLAN_FIELDS[] = {
    {"spec", "spec", 0, NL_PLAN_OF_REQUEST},
    {"agents", "agents", 0, NL_PLAN_OF_REQUEST},
    {"batches", "batches", 0, NL_PLAN_HOSTS},
    {"batch_by", "batch_by", 16, NL_PLAN_FIXED},
    {"failures_max", "stop_after", 0, NL_PLAN_HOSTS},
    {"check", "check", 0, NL_PLAN_FIXED},
    {"verify", "verify", 15, NL_PLAN_FIXED},
    {"before", "before", 17, NL_PLAN_FIXED},
    {"after", "after", 17, NL_PLAN_FIXED},
    {"reboot_if", "reboot_if", 17, NL_PLAN_FIXED},
    {"pick", "pick", 17, NL_PLAN_AT_MOST},
    {"steps", "steps", 17, NL_PLAN_FIXED},
    {"parallel", "parallel", 0, NL_PLAN_AT_MOST},
    {"pause_ms", "pause_ms", 0, NL_PLAN_AT_LEAST},
    {"ask", "ask", 0, NL_PLAN_FIXED},
    {"verify_ms", "verify_ms", 15, NL_PLAN_AT_MOST},
    {"reboot", "reboot", 15, NL_PLAN_FIXED},
    {"reboot_ms", "reboot_ms", 15, NL_PLAN_AT_MOST},
    {"no_wait", "no_wait", 15, NL_PLAN_FIXED},
    {"wait_paused", "wait_paused", 15, NL_PLAN_FIXED},
    {"lock", "lock", 16, NL_PLAN_FIXED},
    {"retry_of", "retry_of", 0, NL_PLAN_OF_REQUEST},
    {"notify", "notify", 15, NL_PLAN_NOTIFY},
    {"what", NULL, 0, NL_PLAN_OF_REQUEST},
    {"task_key", NULL, 15, NL_PLAN_OF_REQUEST},
    {"sealed", NULL, 15, NL_PLAN_OF_REQUEST},
    {"sealed_group", NULL, 15, NL_PLAN_OF_REQUEST},
    {"verify_sealed", NULL, 16, NL_PLAN_OF_REQUEST},
    {"default_parallel", NULL, 17, NL_PLAN_OF_REQUEST},
    {"schedule", NULL, 0, NL_PLAN_SET_BY_CLUSTER},
    {"planned_ms", NULL, 0, NL_PLAN_SET_BY_CLUSTER},
    {"firing", NULL, 15, NL_PLAN_SET_BY_CLUSTER},
    {"skip_busy", NULL, 15, NL_PLAN_SET_BY_CLUSTER},
    {"groups", NULL, 16, NL_PLAN_SET_BY_CLUSTER},
    {"from_job", NULL, 16, NL_PLAN_SET_BY_CLUSTER},
    {"retry_root", NULL, 16, NL_PLAN_SET_BY_CLUSTER},
    {"selector", NULL, 17, NL_PLAN_SET_BY_CLUSTER},
    {"request", NULL, 17, NL_PLAN_SET_BY_CLUSTER},
    {"step_plans", NULL, 17, NL_PLAN_SET_BY_CLUSTER},
    {"step", NULL, 17, NL_PLAN_SET_BY_CLUSTER},
    {"parameter_values", NULL, 19, NL_PLAN_SET_BY_CLUSTER},
    {"unfinished", NULL, 18, NL_PLAN_SET_BY_CLUSTER},
    {"follows_failure", NULL, 18, NL_PLAN_SET_BY_CLUSTER},
    {"resumed", NULL, 18, NL_PLAN_SET_BY_CLUSTER},
    {"succeeded_before", NULL, 18, NL_PLAN_SET_BY_CLUSTER},
    {"service", NULL, 18, NL_PLAN_SET_BY_CLUSTER},
    {"departed_count", NULL, 18, NL_PLAN_SET_BY_CLUSTER},
    {"departed", NULL, 18, NL_PLAN_SET_BY_CLUSTER},
    {"kept_parameters", NULL, 18, NL_PLAN_SET_BY_CLUSTER},
    {"check_step", NULL, 18, NL_PLAN_SET_BY_CLUSTER},
    {"unavailable", NULL, 19, NL_PLAN_SET_BY_CLUSTER},
    {0},
};

bool nl_plan_is_rule(const struct nl_plan_field *field) {
    return field->kind >= NL_PLAN_FIXED;
}

const ProtobufCFieldDescriptor *nl_plan_member(const struct nl_plan_field *field) {
    return nl_message_member(&nodelink__v1__run_plan__descriptor, field->name);
}

uint64_t nl_plan_spec_bytes(const Plan *plan, const Nodelink__V1__TaskSpec *spec, size_t n_agents) {
    if (plan == NULL || plan->n_step_plans == 0) {
        return n_agents * protobuf_c_message_get_packed_size(&spec->base);
    }
    uint64_t bytes = 0;
    for (size_t i = 0; i < plan->n_step_plans; i++) {
        const Plan *step = plan->step_plans[i];
        bytes += step->n_agents * protobuf_c_message_get_packed_size(&step->spec->base);
    }
    return bytes;
}

bool nl_plan_has_rules(const Plan *plan) {
    for (const struct nl_plan_field *f = NL_PLAN_FIELDS; f->name != NULL; f++) {
        if (nl_plan_is_rule(f) && nl_message_has(&plan->base, f->name)) {
            return true;
        }
    }
    return false;
}

bool nl_job_has_steps(const Nodelink__V1__JobSet *job) {
    return job != NULL && job->rollout != NULL && job->rollout->n_steps > 0;
}

static bool takes_hosts_out(const Plan *plan) {
    return plan->before != NULL || plan->after != NULL;
}

static bool reboots(const Plan *plan) {
    return plan->reboot || plan->reboot_if != NULL;
}

bool nl_plan_has_batches(const Plan *plan) {
    return plan->n_batches > 0 || plan->batch_by[0] != '\0' || reboots(plan) ||
           takes_hosts_out(plan);
}

// ---- commands ----------------------------------------------------------------

const char *const NL_PLAN_EXTRA_NAMES[] = {"check", "before", "after", "verify", "reboot_if"};

Spec *nl_plan_extra(const Plan *plan, enum nl_plan_extra which) {
    Spec *const extras[NL_PLAN_EXTRAS] = {plan->check, plan->before, plan->after, plan->verify,
                                          plan->reboot_if};
    return extras[which];
}

bool nl_plan_next_command(struct nl_plan_command *c) {
    enum { PER_PART = NL_PLAN_EXTRAS + 1 };
    while (c->next / PER_PART <= c->plan->n_step_plans) {
        size_t part = c->next / PER_PART, which = c->next % PER_PART;
        c->next++;
        c->part = part < c->plan->n_step_plans ? c->plan->step_plans[part] : c->plan;
        c->is_main = which == NL_PLAN_EXTRAS;
        c->is_hook = which < NL_PLAN_HOOKS;
        c->spec = c->is_main ? c->part->spec : nl_plan_extra(c->part, (enum nl_plan_extra)which);
        if (c->spec != NULL) {
            return true;
        }
    }
    return false;
}

static Spec *copy_spec(const Spec *spec, Spec *copy) {
    if (spec == NULL) {
        nodelink__v1__task_spec__init(copy);
        return NULL;
    }
    *copy = *spec;
    return copy;
}

void nl_plan_copy(const Plan *plan, struct nl_plan_copy *ret) {
    ret->plan = *plan;
    ret->plan.spec = copy_spec(plan->spec, &ret->spec);
    ret->plan.check = copy_spec(plan->check, &ret->check);
    ret->plan.before = copy_spec(plan->before, &ret->before);
    ret->plan.after = copy_spec(plan->after, &ret->after);
    ret->plan.reboot_if = copy_spec(plan->reboot_if, &ret->reboot_if);
    ret->plan.verify = copy_spec(plan->verify, &ret->verify);
}

// ---- defaults ----------------------------------------------------------------

static const char *const DERIVED[] = {"as_user",      "working_dir", "env",   "private_output",
                                      "allow_paused", "shell",       "login", NULL};

static bool is_plain_command(const Spec *spec) {
    return spec != NULL && spec->docker == NULL && spec->builtin[0] == '\0';
}

static void inherit_command_settings(Spec *check, const Spec *command) {
    for (const char *const *name = DERIVED; is_plain_command(check) && *name != NULL; name++) {
        bool applies = strcmp(*name, "shell") != 0 || nl_spec_uses_shell(check);
        if (applies && !nl_message_has(&check->base, *name)) {
            nl_message_copy_field(&check->base, &command->base, *name);
        }
    }
}

static bool check_uses(const Spec *check, const char *shell) {
    return check != NULL && nl_spec_uses_shell(check) &&
           (check->shell[0] == '\0' || strcmp(check->shell, shell) == 0);
}

bool nl_plan_checks_use(const Plan *plan, const char *shell) {
    for (enum nl_plan_extra i = 0; i < NL_PLAN_EXTRAS; i++) {
        if (check_uses(nl_plan_extra(plan, i), shell)) {
            return true;
        }
    }
    return false;
}

static bool stops_by_default(const Plan *plan) {
    return plan->verify != NULL || reboots(plan) || takes_hosts_out(plan);
}

bool nl_plan_can_stop(const Plan *plan) {
    return plan->failures_max != 0 || stops_by_default(plan) || plan->check != NULL || plan->ask;
}

void nl_plan_default_limits(Plan *plan) {
    static const uint32_t ONE_AT_A_TIME = 1;
    plan->reboot = reboots(plan);
    if (plan->failures_max == 0 && stops_by_default(plan)) {
        plan->failures_max = 1;
    }
    if (plan->parallel == 0 && !nl_plan_has_batches(plan)) {
        plan->parallel = plan->default_parallel;
    }
    if (plan->n_batches == 0 &&
        (plan->reboot || (takes_hosts_out(plan) && plan->batch_by[0] == '\0'))) {
        plan->batches = (uint32_t *)(uintptr_t)&ONE_AT_A_TIME;
        plan->n_batches = 1;
    }
}

void nl_plan_complete(Plan *plan) {
    nl_plan_default_limits(plan);
    if (plan->check != NULL && plan->check->agent_id[0] == '\0' && plan->n_agents > 0) {
        plan->check->agent_id = plan->agents[0];
    }
    if (plan->before != NULL && plan->after != NULL) {
        if (plan->before->agent_id[0] == '\0') {
            plan->before->agent_id = plan->after->agent_id;
        } else if (plan->after->agent_id[0] == '\0') {
            plan->after->agent_id = plan->before->agent_id;
        }
    }
    for (enum nl_plan_extra i = 0; i < NL_PLAN_EXTRAS; i++) {
        inherit_command_settings(nl_plan_extra(plan, i), plan->spec);
    }
}

static void clear_inherited_settings(Spec *check, const Spec *command) {
    static const Spec NONE = NODELINK__V1__TASK_SPEC__INIT;
    for (const char *const *name = DERIVED; is_plain_command(check) && *name != NULL; name++) {
        if (nl_message_same_field(&check->base, &command->base, *name)) {
            nl_message_copy_field(&check->base, &NONE.base, *name);
        }
    }
}

void nl_plan_clear_derived(Plan *plan) {
    for (enum nl_plan_extra i = 0; i < NL_PLAN_EXTRAS; i++) {
        clear_inherited_settings(nl_plan_extra(plan, i), plan->spec);
    }
}

static bool check_lacks_user(const Spec *check, const Spec *command) {
    return is_plain_command(check) && check->as_user[0] == '\0' && command->as_user[0] != '\0';
}

const char *nl_schedule_warning(const Nodelink__V1__Schedule *schedule) {
    const Plan *plan = schedule->plan;
    if (schedule->deferred_defaults) {
        return NULL;
    }
    if (plan->reboot && plan->n_batches == 0 && plan->parallel == 0) {
        return "all hosts reboot at the same time; set batches and stop_after";
    }
    if (plan->failures_max == 0 && (plan->verify != NULL || plan->reboot)) {
        return "an unhealthy host does not stop the rollout; set stop_after";
    }
    if (check_lacks_user(plan->verify, plan->spec) || check_lacks_user(plan->check, plan->spec)) {
        return "a health check runs as the agent's user, not as the command's; set its as_user";
    }
    return NULL;
}

Spec *nl_schedule_spec(const Nodelink__V1__ScheduleRecord *record) {
    return record->current_spec != NULL ? record->current_spec : record->schedule->plan->spec;
}

const char *nl_plan_rule_of_steps(const Nodelink__V1__RunPlan *plan) {
    static const char *const OF_WHOLE_JOB[] = {"steps", "lock", "notify", "no_wait", NULL};
    for (const struct nl_plan_field *f = NL_PLAN_FIELDS; f->name != NULL; f++) {
        const char *const *allowed = OF_WHOLE_JOB;
        while (*allowed != NULL && strcmp(*allowed, f->name) != 0) {
            allowed++;
        }
        if (*allowed == NULL && nl_plan_is_rule(f) && nl_message_has(&plan->base, f->name)) {
            return f->api_name;
        }
    }
    return NULL;
}
