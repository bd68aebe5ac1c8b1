#include "server/jobs/rollout.h"

#include <assert.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/runs/guards.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "server/jobs/availability.h"
#include "server/jobs/job_access.h"
#include "server/jobs/job_rules.h"
#include "server/jobs/newer_runs.h"
#include "server/jobs/plan_rules.h"
#include "server/jobs/rollout_internal.h"
#include "server/jobs/schedule_times.h"
#include "server/jobs/selection.h"

typedef Nodelink__V1__RunPlan Plan;
typedef Nodelink__V1__TaskSpec Spec;
typedef struct nl_rollout_request Request;

int nl_rollout_refuse(struct nl_rollout *r, int error, const char *fmt, ...) {
    va_list args;
    va_start(args, fmt);
    nl_text_vformat(r->why, sizeof r->why, fmt, args);
    va_end(args);
    nl_text_utf8_mend(r->why);
    return error;
}

// ---- the saved job -----------------------------------------------------------

static void copy_owner(Spec *to, const Spec *from) {
    to->submitted_by = from->submitted_by;
    to->submitted_as = from->submitted_as;
    to->submitter_id = from->submitter_id;
}

static bool may_run_only_as_job(const struct nl_state *state, const struct nl_who *who,
                                const Plan *plan) {
    bool only = nl_access_only_as_job(state, who, NULL, plan->spec);
    for (size_t i = 0; !only && i < plan->n_agents; i++) {
        only = nl_access_only_as_job(state, who, plan->agents[i], plan->spec);
    }
    return only;
}

static int apply_job_rules(const struct nl_state *state, const Request *request,
                           const Nodelink__V1__JobSet *job, Plan *plan, struct nl_rollout *r) {
    plan->from_job = r->from_job = calloc(plan->base.descriptor->n_fields, sizeof(char *));
    if (r->from_job == NULL) {
        return NL_ENOMEM;
    }
    nl_job_rules_inherit(job->rollout, plan);
    const char *rule = nl_job_rules_loosened(job->rollout, plan);
    if (rule == NULL || !may_run_only_as_job(state, request->who, plan)) {
        return NL_OK;
    }
    return nl_rollout_refuse(
        r, NL_EPERM,
        "not allowed: %s may only tighten the rollout rules of job %s, but the request "
        "loosens or replaces '%s'; leave that option out, or see nodelink job show %s",
        request->who->user, job->name, rule, job->name);
}

static int resolve_saved_job(const struct nl_state *state, const Request *request,
                             struct nl_rollout *r) {
    Plan plan = r->asked;
    const Nodelink__V1__JobSet *job =
        request->job != NULL ? request->job : nl_state_job(state, plan.spec->job);
    if (job == NULL) {
        return nl_rollout_refuse(r, NL_EINVAL, "failed: no job is called %.64s; nothing was done",
                                 plan.spec->job);
    }
    int rv = nl_saved_job_fill(job, plan.spec, &r->job_spec, r->why);
    plan.spec = r->job_spec;
    if (rv == NL_OK && job->rollout != NULL) {
        rv = apply_job_rules(state, request, job, &plan, r);
    }
    nl_plan_copy(&plan, &r->made);
    copy_owner(&r->made.spec, r->asked.spec);
    // The right to run a job includes the job's own extra commands.
    for (enum nl_plan_extra i = 0; i < NL_PLAN_EXTRAS; i++) {
        copy_owner(&r->made.extras[i], r->asked.spec);
        r->made.extras[i].job =
            nl_message_text(nl_plan_extra(&r->asked, i) == NULL ? job->name : NULL);
    }
    return rv;
}

// ---- the host of the check ---------------------------------------------------

static bool can_run_check(const struct nl_state *state, const char *id, struct nl_selector *of_job,
                          bool now) {
    const struct nl_agent *agent = nl_state_agent(state, id);
    if (agent == NULL || agent->connection == NL_AGENT_DELETED ||
        (of_job != NULL && !nl_selection_takes(of_job, agent))) {
        return false;
    }
    return !now || (agent->connection == NL_AGENT_CONNECTED && agent->paused == NULL);
}

// Chooses the first host that can run the check now and that no rollout has left unfinished, or
// else the first that can run it now, or else the first that the job still covers. The host is not
// compared with a selector again when the check starts.
static int choose_check_host(const struct nl_state *state, const Request *request,
                             struct nl_rollout *r) {
    Plan *plan = &r->made.plan;
    const Nodelink__V1__JobSet *job = nl_state_job(state, plan->spec->job);
    struct nl_selector *of_job = NULL;
    if (request->existing != NULL && request->existing->check != NULL) {
        plan->check->agent_id = request->existing->check->agent_id;
        return NL_OK;
    }
    int rv = job != NULL && job->selection[0] != '\0'
                 ? nl_selection_read(state, job->selection, &of_job, r->why, sizeof r->why)
                 : NL_OK;
    plan->check->agent_id = plan->agents[0];
    size_t n = plan->n_agents;
    assert(n > 0);
    for (size_t i = 0; rv == NL_OK && i < 3 * n; i++) {
        char *id = plan->agents[(i + plan->unfinished) % n];
        if (can_run_check(state, id, of_job, i < 2 * n) &&
            (i >= n || !nl_agent_is_unfinished(state, id)) &&
            (of_job == NULL ||
             nl_selection_trusts(state, request->who, plan->spec, of_job, nl_state_agent(state, id),
                                 (char[NL_SELECTOR_TRUST_WHY]){0}))) {
            plan->check->agent_id = id;
            break;
        }
    }
    nl_selector_free(of_job);
    return rv;
}

// ---- the plan ----------------------------------------------------------------

static int take_request(const Request *request, struct nl_rollout *r) {
    static const Plan NONE = NODELINK__V1__RUN_PLAN__INIT;
    *r = (struct nl_rollout){.asked = *request->plan};
    for (const struct nl_plan_field *f = NL_PLAN_FIELDS; f->name != NULL; f++) {
        if (f->kind == NL_PLAN_SET_BY_CLUSTER) {
            nl_message_copy_field(&r->asked.base, &NONE.base, f->name);
        }
    }
    nl_plan_copy(&r->asked, &r->made);
    // NOLINTNEXTLINE(clang-analyzer-core.NullDereference): nl_plan_copy has set the field
    if (r->made.check.job[0] != '\0') {
        return nl_rollout_refuse(r, NL_EINVAL, "the check can't be a saved job");
    }
    for (size_t i = 0; i < NL_PLAN_EXTRAS; i++) {
        if (r->made.extras[i].job[0] != '\0') {
            return nl_rollout_refuse(r, NL_EINVAL, "%s cannot be a saved job",
                                     NL_PLAN_EXTRA_NAMES[i]);
        }
    }
    return r->asked.n_steps == 0
               ? NL_OK
               : nl_rollout_refuse(r, NL_EINVAL,
                                   "only a saved job can have steps; save it with nodelink job set "
                                   "--step, and then run that job");
}

static int resolve_rules(const struct nl_state *state, const Request *request,
                         struct nl_rollout *r) {
    const Plan *plan = &r->made.plan;
    int rv = take_request(request, r);
    if (rv == NL_OK && plan->spec->job[0] != '\0') {
        rv = resolve_saved_job(state, request, r);
    }
    if (rv == NL_OK && !nl_plan_rules_ok(plan, r->why)) {
        return NL_EINVAL;
    }
    return rv;
}

// The defaults come before the order, because the hooks that they complete identify the service.
static int resolve_hosts(const struct nl_state *state, const Request *request,
                         struct nl_rollout *r) {
    Plan *plan = &r->made.plan;
    if (request->existing != NULL) {
        plan->succeeded_before = request->existing->succeeded_before;
    } else if (request->retry != NULL) {
        plan->succeeded_before = nl_retry_step_has_succeeded(state, request->retry, request->step);
    }
    if (request->without_defaults) {
        return nl_rollout_order_hosts(state, request, r);
    }
    bool chooses_check_host = plan->check != NULL && plan->check->agent_id[0] == '\0';
    nl_plan_complete(plan);
    plan->default_parallel = 0;
    int rv = nl_rollout_order_hosts(state, request, r);
    if (rv == NL_OK && chooses_check_host && plan->n_agents > 0) {
        rv = choose_check_host(state, request, r);
    }
    return rv == NL_OK && !nl_plan_fits_hosts(plan, r->why) ? NL_EINVAL : rv;
}

int nl_rollout_make_part(const struct nl_state *state, const Request *request,
                         struct nl_rollout *ret) {
    int rv = resolve_rules(state, request, ret);
    return rv == NL_OK ? resolve_hosts(state, request, ret) : rv;
}

// Keeps the rules as they were requested, so that a retry derives everything else again.
static void keep_request(struct nl_rollout *r) {
    Spec *spec = &r->request_spec;
    nodelink__v1__run_plan__init(&r->request);
    for (const struct nl_plan_field *f = NL_PLAN_FIELDS; f->name != NULL; f++) {
        if (nl_plan_is_rule(f)) {
            nl_message_copy_field(&r->request.base, &r->asked.base, f->name);
        }
    }
    r->request.default_parallel = r->asked.default_parallel;
    r->made.plan.request = &r->request;
    if (r->asked.spec->job[0] == '\0') {
        return;
    }
    *spec = *r->asked.spec;
    spec->agent_id = spec->run = spec->submitted_by = spec->submitted_as = nl_message_text(NULL);
    spec->traceparent = spec->tracestate = nl_message_text(NULL);
    spec->submitter_id = spec->start_by_ms = spec->finish_by_ms = spec->run_place = 0;
    spec->allow_paused = false;
    r->request.spec = spec;
}

// Sets the fields that depend on other runs of the service, once the plan has all its steps.
static void note_other_runs(const struct nl_state *state, const Request *request, Plan *plan) {
    const Plan *existing = request->existing;
    Plan named = *plan;
    named.schedule = nl_message_text(request->schedule);
    if (existing != NULL) {
        plan->follows_failure = existing->follows_failure;
        plan->unavailable = existing->unavailable;
        for (size_t i = 0; i < plan->n_step_plans && i < existing->n_step_plans; i++) {
            plan->step_plans[i]->unavailable = existing->step_plans[i]->unavailable;
        }
        return;
    }
    plan->follows_failure = nl_newer_run_must_be_kept(state, &named);
    if (plan->n_agents == 0) {
        return;
    }
    plan->unavailable = nl_count_unavailable(state, &named, &named);
    for (size_t i = 0; i < plan->n_step_plans; i++) {
        plan->step_plans[i]->unavailable = nl_count_unavailable(state, &named, plan->step_plans[i]);
    }
}

// With these, the run's tasks keep their variables if the job is changed or removed. A schedule
// that is being saved has no hosts, and stores none, so that each of its runs gets the current
// defaults.
static void store_parameter_values(const struct nl_state *state, const Request *request,
                                   struct nl_rollout *r) {
    Plan *plan = &r->made.plan;
    const Nodelink__V1__JobSet *job = nl_state_job(state, plan->spec->job);
    if (request->existing != NULL) {
        nl_message_copy_field(&plan->base, &request->existing->base, "parameter_values");
        return;
    }
    if (job == NULL || plan->n_agents == 0) {
        return;
    }
    plan->parameter_values = r->value_list;
    for (size_t i = 0; i < job->n_parameters && i < NL_SAVED_JOB_PARAMETERS_MAX; i++) {
        const Nodelink__V1__JobParameter *p = job->parameters[i];
        const char *kept =
            nl_parameter_value(plan->kept_parameters, plan->n_kept_parameters, p->name);
        Nodelink__V1__Label *label = r->value_list[plan->n_parameter_values++] = &r->values[i];
        nodelink__v1__label__init(label);
        label->key = p->name;
        label->value = nl_message_text(kept != NULL ? kept : nl_saved_job_value(p, plan->spec));
    }
}

int nl_rollout_make(const struct nl_state *state, const Request *request, struct nl_rollout *ret) {
    Plan *plan = &ret->made.plan;
    Request with_retry = *request;
    int rv = resolve_rules(state, request, ret);
    rv = rv == NL_OK ? nl_rollout_begin_retry(state, request, ret) : rv;
    with_retry.retry = ret->retry.run != NULL ? &ret->retry : NULL;
    rv = rv == NL_OK ? resolve_hosts(state, &with_retry, ret) : rv;
    if (rv != NL_OK) {
        return rv;
    }
    bool had_lock = request->existing != NULL ||
                    (ret->retry.run != NULL && strcmp(ret->retry.run->plan->lock, plan->lock) == 0);
    if (!had_lock && !request->of_schedule &&
        nl_job_reserves_lock(state, request->who, plan, ret->why)) {
        return NL_EPERM;
    }
    if (request->existing != NULL) {
        // A repeat is the same run, even if another version or client has sent the first request.
        plan->request = request->existing->request;
        plan->selector = request->existing->selector;
    } else if (!request->without_defaults) {
        keep_request(ret);
        plan->selector = request->selector;
    }
    rv = nl_rollout_link_retry(state, request, ret);
    rv = rv == NL_OK && plan->n_steps > 0 ? nl_rollout_add_steps(state, request, ret) : rv;
    if (rv != NL_OK) {
        return rv;
    }
    store_parameter_values(state, request, ret);
    note_other_runs(state, request, plan);
    return nl_rollout_protect_newer(state, request, ret);
}

int nl_rollout_of_schedule(const struct nl_state *state, const Nodelink__V1__Schedule *schedule,
                           char **agents, size_t n_agents, struct nl_rollout *ret) {
    const struct nl_who owner = nl_schedule_owner(schedule);
    Plan plan = *schedule->plan;
    Spec asked = nl_saved_job_asked(plan.spec);
    const Nodelink__V1__JobSet *job = nl_state_job(state, asked.job);
    bool defaults = schedule->deferred_defaults || (job != NULL && job->rollout != NULL);
    copy_owner(&asked, plan.spec);
    plan.spec = asked.job[0] != '\0' ? &asked : plan.spec;
    plan.agents = agents;
    plan.n_agents = n_agents;
    int rv = nl_rollout_make(state,
                             &(Request){.plan = &plan,
                                        .who = &owner,
                                        .selection = schedule->selection,
                                        .without_defaults = !defaults,
                                        .of_schedule = true,
                                        .schedule = schedule->name},
                             ret);
    ret->asked.spec = schedule->plan->spec;
    return rv;
}

void nl_rollout_close(struct nl_rollout *rollout) {
    nl_rollout_steps_free(rollout->steps);
    nl_retry_close(&rollout->retry);
    free((void *)rollout->retry_agents);
    free(rollout->retry_sealed_group);
    nl_rollout_close_part(rollout);
}

void nl_rollout_close_part(struct nl_rollout *rollout) {
    if (rollout->job_spec != NULL) {
        protobuf_c_message_free_unpacked(&rollout->job_spec->base, NULL);
    }
    free((void *)rollout->from_job);
    free((void *)rollout->agents);
    free(rollout->sealed_group);
    free(rollout->groups);
    free((void *)rollout->group_list);
}
