// Describes a run's plan as JSON, for users who are about to start the run or want to know how it
// ran.
#include <string.h>

#include "common/json/notify.h"
#include "common/json/plan.h"
#include "common/json/unfinished.h"
#include "common/json/view.h"
#include "common/proto/context_env.h"
#include "common/proto/messages.h"
#include "common/proto/runs.h"

typedef Nodelink__V1__RunPlan Plan;
typedef Nodelink__V1__TaskSpec Spec;

// Lists only the names of the environment variables, because their values may be confidential.
static json_t *env_names_json(const Spec *spec) {
    json_t *names = json_array();
    for (size_t i = 0; i < spec->n_env; i++) {
        json_array_append_new(names, json_stringn(spec->env[i], strcspn(spec->env[i], "=")));
    }
    return names;
}

// Unlike the parameters of the request, the variables include the job's defaults.
static json_t *parameter_env_json(const Spec *spec) {
    json_t *values = json_object();
    for (size_t i = 0; i < spec->n_env; i++) {
        size_t len = strcspn(spec->env[i], "=");
        if (nl_context_is_parameter(spec, i) && spec->env[i][len] == '=') {
            json_object_setn_new(values, spec->env[i], len, json_string(spec->env[i] + len + 1));
        }
    }
    return values;
}

static json_t *secret_names(const Spec *spec) {
    const Nodelink__V1__Secrets *secrets = spec->secrets;
    return secrets != NULL ? nl_json_strings(secrets->names, secrets->n_names) : json_array();
}

static json_t *command_json(const Spec *spec) {
    return json_pack("{s:s, s:s, s:s, s:s, s:o, s:o, s:I, s:I, s:I, s:b, s:s, s:b}", "cmd",
                     spec->cmd, "job", spec->job, "as_user", spec->as_user, "working_dir",
                     spec->working_dir, "env", env_names_json(spec), "secrets", secret_names(spec),
                     "timeout_ms", (json_int_t)spec->timeout_ms, "attempts",
                     (json_int_t)(spec->attempts > 1 ? spec->attempts : 1), "wait_for_agent_ms",
                     (json_int_t)spec->wait_for_agent_ms, "private", (int)spec->private_output,
                     "shell", spec->shell, "login", (int)spec->login);
}

static json_t *batch_sizes(const Plan *plan) {
    json_t *sizes = json_array();
    for (size_t i = 0; i < plan->n_batches; i++) {
        json_array_append_new(sizes,
                              json_integer(nl_run_agents_in(plan->batches[i], plan->n_agents)));
    }
    return sizes;
}

static json_t *groups_json(const Plan *plan) {
    json_t *groups = json_array();
    for (size_t i = 0; i < plan->n_groups; i++) {
        uint32_t hosts = plan->groups[i]->end - (i > 0 ? plan->groups[i - 1]->end : 0);
        json_array_append_new(groups, json_pack("{s:s, s:I}", "value", plan->groups[i]->value,
                                                "hosts", (json_int_t)hosts));
    }
    return groups;
}

// Returns the rollout rules that have no dedicated field in this output, in the same form as in a
// request.
static json_t *rules_json(Plan plan) {
    json_t *rules = json_object();
    plan.spec = plan.check = plan.verify = plan.before = plan.after = plan.reboot_if = NULL;
    plan.n_agents = 0;
    plan.retry_of = nl_message_text(NULL);
    nl_json_plan_put(rules, &plan);
    return rules;
}

static void add_newer_commands(json_t *object, const Plan *plan) {
    for (enum nl_plan_extra i = NL_PLAN_BEFORE; i < NL_PLAN_HOOKS; i++) {
        const Spec *hook = nl_plan_extra(plan, i);
        if (hook != NULL) {
            json_object_set_new(object, NL_PLAN_EXTRA_NAMES[i],
                                json_pack("{s:s, s:s}", "cmd", hook->cmd, "agent", hook->agent_id));
        }
    }
    if (plan->reboot_if != NULL) {
        json_object_set_new(object, "reboot_if", json_pack("{s:s}", "cmd", plan->reboot_if->cmd));
    }
}

static json_t *part_json(const Plan *plan) {
    json_t *object = command_json(plan->spec);
    json_t *check = plan->check == NULL ? json_null()
                                        : json_pack("{s:s, s:s}", "cmd", plan->check->cmd, "agent",
                                                    plan->check->agent_id);
    json_t *verify = plan->verify == NULL
                         ? json_null()
                         : json_pack("{s:s, s:I}", "cmd", plan->verify->cmd, "within_ms",
                                     (json_int_t)nl_run_verify_ms(plan));
    json_object_update_new(
        object, json_pack("{s:o, s:I, s:I, s:I, s:b, s:o, s:o, s:I}", "batch_sizes",
                          batch_sizes(plan), "parallel", (json_int_t)plan->parallel, "stop_after",
                          (json_int_t)nl_run_agents_in(
                              plan->failures_max, plan->pick != 0 ? plan->pick : plan->n_agents),
                          "pause_ms", (json_int_t)plan->pause_ms, "ask", (int)plan->ask, "check",
                          check, "verify", verify, "reboot_within_ms",
                          (json_int_t)(plan->reboot ? nl_run_reboot_ms(plan) : 0)));
    json_object_set_new(object, "parameter_env", parameter_env_json(plan->spec));
    json_object_set_new(object, "no_wait", json_boolean(plan->no_wait));
    json_object_set_new(object, "notify", nl_json_notify(plan->notify));
    json_object_set_new(object, "groups", groups_json(plan));
    if (plan->unfinished > 0) {
        json_object_set_new(object, "unfinished", json_integer(plan->unfinished));
        json_object_set_new(object, "resumed", json_integer(plan->resumed));
    }
    if (plan->unavailable > 0) {
        json_object_set_new(object, "unavailable", json_integer(plan->unavailable));
    }
    nl_json_add_retry(object, plan);
    add_newer_commands(object, plan);
    json_object_update_missing_new(object, rules_json(*plan));
    return object;
}

json_t *nl_json_run_plan(const Plan *plan) {
    json_t *object = part_json(plan);
    json_t *steps = plan->n_step_plans > 0 ? json_array() : NULL;
    for (uint32_t i = 0, start = 0; i < plan->n_step_plans; i++) {
        const Plan *step = plan->step_plans[i];
        json_t *one = part_json(step);
        json_object_set_new(one, "step", json_string(nl_run_step_name(plan, start)));
        json_object_set_new(one, "hosts", json_integer((json_int_t)step->n_agents));
        json_array_append_new(steps, one);
        start += (uint32_t)step->n_agents;
    }
    if (steps != NULL) {
        json_object_set_new(object, "step_plans", steps);
    }
    return object;
}
