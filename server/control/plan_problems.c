// Validates the plan of a run, a schedule or a saved job.
#include <stdlib.h>
#include <string.h>

#include "common/base/text.h"
#include "common/tls/seal.h"
#include "server/control/runs.h"
#include "server/control/submit.h"

enum { FOLLOW_UP_MS_MAX = 86400000 };

static_assert(NL_PLAN_AGENTS_MAX == NL_STATE_RUN_AGENTS_MAX &&
                  NL_PLAN_BYTES_MAX == NL_STATE_RUN_BYTES_MAX &&
                  NL_PLAN_BATCHES_MAX == NL_STATE_RUN_BATCHES_MAX,
              "clients use the limits of the state machine");

static const char *validate_task_spec(const Nodelink__V1__TaskSpec *spec,
                                      const Nodelink__V1__RunPlan *checks) {
    const char *problem = nl_submit_checked_spec_problem(spec, checks);
    return problem != NULL ? problem
           : strcmp(spec->builtin, "recording") == 0
               ? "a recording cannot be part of a run or a schedule; use nodelink session recording"
           : spec->terminal != NULL ||
                   (spec->input && spec->upload[0] == '\0' && strcmp(spec->builtin, "send") != 0)
               ? "a run cannot have a terminal or standard input"
               : NULL;
}

static const char *validate_agent_count(uint32_t count) {
    uint32_t percent = count & ~NL_STATE_PERCENT;
    bool ok = (count & NL_STATE_PERCENT) == 0 ? count > 0 : percent > 0 && percent <= 100;
    return ok ? NULL : "batches and failures_max must be a number of agents, or 1 to 100 percent";
}

static const char *validate_verify_settings(const Nodelink__V1__RunPlan *plan) {
    const Nodelink__V1__TaskSpec *verify = plan->verify;
    if (plan->verify_ms > FOLLOW_UP_MS_MAX || plan->reboot_ms > FOLLOW_UP_MS_MAX) {
        return "verify_ms, reboot_ms: at most a day";
    }
    if (plan->reboot && plan->spec->attempts > 1) {
        return "reboot cannot be combined with attempts: the host would be rebooted again";
    }
    if ((plan->verify_ms != 0 && verify == NULL) || (plan->reboot_ms != 0 && !plan->reboot)) {
        return "verify_ms needs verify, and reboot_ms needs reboot";
    }
    if (verify != NULL && (verify->input || verify->attempts > 1)) {
        return "verify cannot read input or set its own attempts";
    }
    return verify != NULL ? validate_task_spec(verify, NULL) : NULL;
}

static const char *validate_sealed_secrets(const Nodelink__V1__RunPlan *plan) {
    if (plan->n_sealed == 0 && plan->n_sealed_group == 0 && plan->n_verify_sealed == 0) {
        return NULL;
    }
    bool ok =
        plan->spec->secrets != NULL && plan->n_agents > 0 && plan->n_sealed_group == plan->n_agents;
    for (size_t i = 0; ok && i < plan->n_sealed; i++) {
        ok = nl_sealed_ok(plan->sealed[i].data, plan->sealed[i].len);
    }
    for (size_t i = 0; ok && i < plan->n_verify_sealed; i++) {
        ok = plan->n_verify_sealed == plan->n_sealed &&
             nl_sealed_ok(plan->verify_sealed[i].data, plan->verify_sealed[i].len);
    }
    for (size_t i = 0; ok && i < plan->n_sealed_group; i++) {
        ok = plan->sealed_group[i] < plan->n_sealed;
    }
    return ok ? NULL : "sealed needs spec.secrets, and a valid sealed_group for each agent";
}

static bool is_name_or_empty(const char *text) {
    return text[0] == '\0' || (nl_text_id_ok(text) && strlen(text) <= NL_STATE_ACCESS_NAME_MAX);
}

static const char *validate_plan_extensions(const Nodelink__V1__RunPlan *plan) {
    if (!is_name_or_empty(plan->lock) || !is_name_or_empty(plan->batch_by)) {
        return "lock and batch_by must have at most 64 characters from A-Z a-z 0-9 . _ : -";
    }
    if (plan->notify != NULL && plan->notify->output && plan->spec->private_output) {
        return "notify.output cannot be combined with private: only the submitter may read the "
               "output of a private task; remove one of the two";
    }
    const char *problem = validate_verify_settings(plan);
    if (problem == NULL && plan->task_key[0] != '\0' && (plan->verify != NULL || plan->reboot)) {
        problem = "task_key cannot be combined with verify or reboot";
    }
    if (problem == NULL && plan->task_key[0] != '\0' &&
        (plan->pick != 0 || plan->before != NULL || plan->after != NULL || plan->n_steps > 0)) {
        problem = "task_key cannot be combined with pick, before, after or steps";
    }
    return problem != NULL ? problem : validate_sealed_secrets(plan);
}

static const char *validate_extras(const Nodelink__V1__RunPlan *plan) {
    const char *problem =
        plan->reboot_if != NULL ? validate_task_spec(plan->reboot_if, NULL) : NULL;
    for (enum nl_plan_extra i = 0; problem == NULL && i < NL_PLAN_HOOKS; i++) {
        const Nodelink__V1__TaskSpec *hook = nl_plan_extra(plan, i);
        if (hook != NULL && !nl_text_id_ok(hook->agent_id)) {
            return i == NL_PLAN_CHECK ? "the check must name the agent that it runs on"
                                      : "before and after must name the agent that they run on";
        }
        problem = hook != NULL ? validate_task_spec(hook, NULL) : NULL;
    }
    return problem;
}

static const char *validate_part(const Nodelink__V1__RunPlan *plan) {
    const char *problem = validate_task_spec(plan->spec, plan);
    problem = problem == NULL ? validate_plan_extensions(plan) : problem;
    problem = problem == NULL ? validate_extras(plan) : problem;
    for (size_t i = 0; problem == NULL && i < plan->n_batches; i++) {
        problem = validate_agent_count(plan->batches[i]);
    }
    if (problem == NULL && plan->failures_max != 0) {
        problem = validate_agent_count(plan->failures_max);
    }
    return problem != NULL                              ? problem
           : plan->n_batches > NL_STATE_RUN_BATCHES_MAX ? "batches: at most 1000 sizes"
           : protobuf_c_message_get_packed_size(&plan->base) > NL_STATE_RUN_BYTES_MAX
               ? "the plan is larger than 2 MiB; select fewer agents, or shorten its commands"
               : NULL;
}

const char *nl_run_plan_problem(const Nodelink__V1__RunPlan *plan) {
    if (plan == NULL || plan->spec == NULL) {
        return "plan.spec is missing";
    }
    const char *problem = validate_part(plan);
    for (size_t i = 0; problem == NULL && i < plan->n_step_plans; i++) {
        problem = validate_part(plan->step_plans[i]);
    }
    return problem;
}

const char *nl_saved_plan_problem(const Nodelink__V1__RunPlan *plan) {
    for (struct nl_plan_command c = {.plan = plan}; nl_plan_next_command(&c);) {
        if (c.spec->allow_paused) {
            return NL_PROBLEM_SAVED_OVERRIDE;
        }
    }
    return nl_run_plan_problem(plan);
}

const char *nl_run_agents_problem(const Nodelink__V1__RunPlan *plan) {
    const char *problem = plan->n_agents == 0 ? "no agent is named"
                          : plan->n_agents > NL_STATE_RUN_AGENTS_MAX
                              ? "agents: at most 50000 in one run; select fewer"
                              : NULL;
    char **sorted = problem == NULL ? malloc(plan->n_agents * sizeof *sorted) : NULL;
    if (sorted == NULL) {
        return problem != NULL ? problem : "this node is out of memory";
    }
    memcpy(sorted, plan->agents, plan->n_agents * sizeof *sorted);
    qsort(sorted, plan->n_agents, sizeof *sorted, nl_text_compare);
    for (size_t i = 0; problem == NULL && i < plan->n_agents; i++) {
        problem = !nl_text_id_ok(sorted[i])                        ? "an agent's name is not valid"
                  : i > 0 && strcmp(sorted[i], sorted[i - 1]) == 0 ? "an agent is named twice"
                                                                   : NULL;
    }
    free(sorted);
    return problem;
}

const char *nl_run_unknown_hook_host(const struct nl_state *state,
                                     const Nodelink__V1__RunPlan *plan) {
    for (struct nl_plan_command c = {.plan = plan}; nl_plan_next_command(&c);) {
        const struct nl_agent *agent = nl_state_agent(state, c.spec->agent_id);
        if (c.is_hook && (agent == NULL || agent->connection == NL_AGENT_DELETED)) {
            return c.spec->agent_id;
        }
    }
    return NULL;
}

const char *nl_run_hook_on(const Nodelink__V1__RunPlan *plan, const char *agent) {
    for (struct nl_plan_command c = {.plan = plan}; nl_plan_next_command(&c);) {
        if (c.spec == c.part->check && strcmp(c.spec->agent_id, agent) == 0) {
            return "the check";
        }
    }
    return "the before or after command";
}
