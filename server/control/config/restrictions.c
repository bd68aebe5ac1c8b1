#include "server/control/config/restrictions.h"

#include <stdio.h>
#include <string.h>

#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"

typedef Nodelink__V1__JobSet Job;
typedef Nodelink__V1__Role Role;
typedef Nodelink__V1__TaskSpec Spec;

struct confirmation {
    const char *field, *flag;
    const char *effect;  // completes "it would ..."
};
static const struct confirmation ALL_HOSTS = {"all_hosts", "all-hosts", "allow all hosts"};
static const struct confirmation ALL_COMMANDS = {"all_commands", "all-commands",
                                                 "allow all commands"};
static const struct confirmation ALL_VALUES = {"all_values", "all-values", "allow all values"};
static const struct confirmation AS_AGENT_USER = {"as_agent_user", "as-agent-user",
                                                  "run as the agent's user, which is often root"};
static const struct confirmation SHARED_OUTPUT = {"shared_output", "shared-output",
                                                  "show its output to other users"};

static bool require_confirmation(const struct confirmation *c, const char *fields,
                                 struct nl_problem *problem) {
    return nl_problem_set(problem, NL_RPC_FAILED_PRECONDITION, NULL,
                          "without %s, it would %s; if you want that, add --%s or the field %s: "
                          "true",
                          fields, c->effect, c->flag, c->field);
}

static bool check_restriction_kept(bool had, bool has, bool confirmed, const struct confirmation *c,
                                   const char *fields, struct nl_problem *problem) {
    if (has && confirmed) {
        return nl_problem_set(problem, NL_RPC_INVALID_ARGUMENT, NULL,
                              "%s cannot be combined with %s", c->field, fields);
    }
    return !had || has || confirmed || require_confirmation(c, fields, problem);
}

// ---- roles -------------------------------------------------------------------

bool nl_role_has_verb(const Role *role, const char *verb) {
    return nl_text_is_among(verb, role->verbs, role->n_verbs);
}

// Checks that a role does not accidentally gain permission to forward ports to loopback. An empty
// list of forward targets allows loopback, so a request that wants this must name it explicitly.
static bool check_forward_targets_kept(const Role *old, const Role *role,
                                       struct nl_problem *problem) {
    bool had_loopback =
        old->n_forward_targets == 0 ||
        nl_text_is_among("loopback", old->forward_targets, old->n_forward_targets) ||
        nl_text_is_among("*", old->forward_targets, old->n_forward_targets);
    return had_loopback || role->n_forward_targets > 0 || !nl_role_has_verb(role, "forward") ||
           nl_problem_set(problem, NL_RPC_FAILED_PRECONDITION, NULL,
                          "without forward targets, it would allow all loopback ports; if you want "
                          "that, add --forward-to loopback or the field forward_targets: "
                          "[loopback]");
}

bool nl_role_restrictions_ok(const struct nl_state *state,
                             const Nodelink__V1__ChangeAccessRequest *request,
                             struct nl_problem *problem) {
    const Role *role = request->set_role;
    const Nodelink__V1__AccessRecord *record = nl_state_access(state, NL_ACCESS_ROLE, role->name);
    const Role *old = record != NULL ? record->role : role;
    bool limited = nl_role_has_verb(role, "run") && old->n_jobs + old->n_argv > 0;
    return check_restriction_kept(old->n_labels > 0, role->n_labels > 0, request->all_hosts,
                                  &ALL_HOSTS, "labels", problem) &&
           check_restriction_kept(limited, role->n_jobs + role->n_argv > 0, request->all_commands,
                                  &ALL_COMMANDS, "jobs or a command", problem) &&
           check_forward_targets_kept(old, role, problem);
}

// ---- jobs --------------------------------------------------------------------

static bool check_choices_kept(const Job *old, const Job *job, struct nl_problem *problem) {
    for (size_t i = 0; i < job->n_parameters; i++) {
        const Nodelink__V1__JobParameter *p = job->parameters[i];
        for (size_t k = 0; p->n_choices == 0 && k < old->n_parameters; k++) {
            if (old->parameters[k]->n_choices > 0 &&
                strcmp(old->parameters[k]->name, p->name) == 0) {
                char fields[128];
                nl_text_format(fields, sizeof fields, "choices for parameter %.64s", p->name);
                return require_confirmation(&ALL_VALUES, fields, problem);
            }
        }
    }
    return true;
}

// Builds the job's plan, in which the health checks inherit settings from the main command.
static void build_job_plan(const Job *job, struct nl_plan_copy *ret) {
    static const Nodelink__V1__RunPlan NONE = NODELINK__V1__RUN_PLAN__INIT;
    nl_plan_copy(job->rollout != NULL ? job->rollout : &NONE, ret);
    ret->plan.spec = job->spec;
    nl_plan_complete(&ret->plan);
}

static bool check_extra_restrictions(const Spec *old, const Spec *check,
                                     const Nodelink__V1__SetJobRequest *request,
                                     struct nl_problem *problem) {
    if (old == NULL || check == NULL) {
        return true;
    }
    if (old->as_user[0] != '\0' && check->as_user[0] == '\0' && !request->as_agent_user) {
        return require_confirmation(&AS_AGENT_USER, "as_user in its health check", problem);
    }
    return !old->private_output || check->private_output || request->shared_output ||
           require_confirmation(&SHARED_OUTPUT, "private in its health check", problem);
}

static bool check_extras(const Job *old, const Nodelink__V1__SetJobRequest *request,
                         struct nl_problem *problem) {
    struct nl_plan_copy before, after;
    build_job_plan(old, &before);
    build_job_plan(request->job, &after);
    for (enum nl_plan_extra i = 0; i < NL_PLAN_EXTRAS; i++) {
        if (!check_extra_restrictions(nl_plan_extra(&before.plan, i), nl_plan_extra(&after.plan, i),
                                      request, problem)) {
            return false;
        }
    }
    return true;
}

// Returns the key of a rule that needs feature version 17, or NULL.
static const char *find_newer_rule(const Nodelink__V1__RunPlan *plan) {
    for (const struct nl_plan_field *f = NL_PLAN_FIELDS; plan != NULL && f->name != NULL; f++) {
        if (nl_plan_is_rule(f) && f->version >= NL_PLAN_STEPS_VERSION &&
            nl_message_has(&plan->base, f->name)) {
            return f->name;
        }
    }
    return NULL;
}

bool nl_plan_rules_kept(const Nodelink__V1__RunPlan *old, const Nodelink__V1__RunPlan *plan,
                        uint32_t client_version, struct nl_problem *problem) {
    const char *rule = find_newer_rule(old);
    if (client_version >= NL_PLAN_STEPS_VERSION || rule == NULL || find_newer_rule(plan) != NULL) {
        return true;
    }
    return nl_problem_set(problem, NL_RPC_FAILED_PRECONDITION, NULL,
                          "the change would drop the rule '%s', which this client does not know; "
                          "upgrade the client to 0.3.0 or later",
                          rule);
}

bool nl_job_restrictions_ok(const struct nl_state *state,
                            const Nodelink__V1__SetJobRequest *request,
                            struct nl_problem *problem) {
    const Job *job = request->job, *stored = nl_state_job(state, job->name);
    const Job *old = stored != NULL ? stored : job;
    return check_restriction_kept(old->selection[0] != '\0', job->selection[0] != '\0',
                                  request->all_hosts, &ALL_HOSTS, "a selection", problem) &&
           check_restriction_kept(old->spec->as_user[0] != '\0', job->spec->as_user[0] != '\0',
                                  request->as_agent_user, &AS_AGENT_USER, "as_user", problem) &&
           check_restriction_kept(old->spec->private_output, job->spec->private_output,
                                  request->shared_output, &SHARED_OUTPUT, "private", problem) &&
           (request->all_values || check_choices_kept(old, job, problem)) &&
           check_extras(old, request, problem) &&
           nl_plan_rules_kept(old->rollout, job->rollout, request->client_version, problem);
}
