#include "server/jobs/rollout.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "server/jobs/job_access.h"
#include "server/jobs/job_rules.h"
#include "server/jobs/plan_rules.h"
#include "server/jobs/rollout_internal.h"
#include "server/jobs/schedule_times.h"
#include "server/jobs/selection.h"

typedef Nodelink__V1__RunPlan Plan;
typedef Nodelink__V1__TaskSpec Spec;
typedef struct nl_rollout_request Request;

_Static_assert(NL_PLAN_VERSION == NL_STATE_RULES_PLANS, "clients and nodes agree on the version");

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
    const Nodelink__V1__JobSet *job = nl_state_job(state, plan.spec->job);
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

// ---- batches by label --------------------------------------------------------

struct host {
    char *value;  // the label's value; empty if the agent does not exist
    size_t index;
};

static int compare_label_values(const void *a, const void *b) {
    const struct host *x = a, *y = b;
    int order = (x->value[0] == '\0') - (y->value[0] == '\0');
    order = order != 0 ? order : nl_selector_order(x->value, y->value);
    return order != 0 ? order : (x->index > y->index) - (x->index < y->index);
}

// Returns the value of the agent's label, or NULL if the agent lacks the label. Returns "" for a
// deleted or hidden agent, so that it does not prevent a retry on the other agents.
static char *agent_label_value(const struct nl_state *state, const struct nl_who *who,
                               const char *id, const char *key) {
    const struct nl_agent *agent = nl_state_agent(state, id);
    size_t n;
    if (agent == NULL || agent->connection == NL_AGENT_DELETED ||
        !nl_access_shows(state, who, id, NULL)) {
        return nl_message_text(NULL);
    }
    Nodelink__V1__Label **labels = nl_agent_labels(agent, &n);
    for (size_t i = 0; i < n; i++) {
        if (strcmp(labels[i]->key, key) == 0 && labels[i]->value[0] != '\0') {
            return labels[i]->value;
        }
    }
    return NULL;
}

static void store_batch_groups(struct nl_rollout *r, const struct host *hosts) {
    Plan *plan = &r->made.plan;
    bool sealed = plan->n_sealed_group == plan->n_agents;
    for (size_t i = 0; i < plan->n_agents; i++) {
        r->agents[i] = plan->agents[hosts[i].index];
        r->sealed_group[i] = sealed ? plan->sealed_group[hosts[i].index] : 0;
        if (i + 1 == plan->n_agents || strcmp(hosts[i].value, hosts[i + 1].value) != 0) {
            Nodelink__V1__BatchGroup *group = &r->groups[plan->n_groups];
            nodelink__v1__batch_group__init(group);
            group->value = hosts[i].value;
            group->end = (uint32_t)i + 1;
            r->group_list[plan->n_groups++] = group;
        }
    }
    plan->agents = r->agents;
    plan->sealed_group = sealed ? r->sealed_group : plan->sealed_group;
    plan->groups = r->group_list;
}

// Reuses the host order of an existing run, so that a repeated request produces the same plan even
// if labels have changed. `room` is scratch space for both agent lists.
static bool reuse_host_order(Plan *plan, const Plan *old, char **room) {
    size_t n = plan->n_agents;
    if (old == NULL || old->n_agents != n || old->n_sealed_group != plan->n_sealed_group ||
        strcmp(old->batch_by, plan->batch_by) != 0) {
        return false;
    }
    memcpy((void *)room, (const void *)plan->agents, n * sizeof *room);
    memcpy((void *)(room + n), (const void *)old->agents, n * sizeof *room);
    nl_selection_sort(room, n);
    nl_selection_sort(room + n, n);
    for (size_t i = 0; i < n; i++) {
        if (strcmp(room[i], room[n + i]) != 0) {
            return false;
        }
    }
    plan->agents = old->agents;
    plan->sealed_group = old->sealed_group;
    plan->groups = old->groups;
    plan->n_groups = old->n_groups;
    return true;
}

static int sort_hosts(const struct nl_state *state, const Request *request, struct host *hosts,
                      struct nl_rollout *r) {
    const Plan *plan = &r->made.plan;
    for (size_t i = 0; i < plan->n_agents; i++) {
        hosts[i] = (struct host){
            agent_label_value(state, request->who, plan->agents[i], plan->batch_by), i};
        if (hosts[i].value == NULL) {
            return nl_rollout_refuse(
                r, NL_EINVAL,
                "agent %s has no label '%.64s' to batch by; set it with nodelink agent "
                "label, or leave the agent out",
                plan->agents[i], plan->batch_by);
        }
    }
    qsort(hosts, plan->n_agents, sizeof *hosts, compare_label_values);
    store_batch_groups(r, hosts);
    return NL_OK;
}

static int group_hosts_by_label(const struct nl_state *state, const Request *request,
                                struct nl_rollout *r) {
    size_t n = r->made.plan.n_agents;
    struct host *hosts = calloc(n, sizeof *hosts);
    int rv = NL_OK;
    r->agents = calloc(2 * n, sizeof *r->agents);
    r->sealed_group = calloc(n, sizeof *r->sealed_group);
    r->groups = calloc(n, sizeof *r->groups);
    r->group_list = calloc(n, sizeof(Nodelink__V1__BatchGroup *));
    if (hosts == NULL || r->agents == NULL || r->sealed_group == NULL || r->groups == NULL ||
        r->group_list == NULL) {
        rv = NL_ENOMEM;
    } else if (!reuse_host_order(&r->made.plan, request->existing, r->agents)) {
        rv = sort_hosts(state, request, hosts, r);
    }
    free(hosts);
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

// Chooses the first host that can run the check now, or else the first that the job still covers.
// The host is not compared with a selector again when the check starts.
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
    for (size_t i = 0; rv == NL_OK && i < 2 * plan->n_agents; i++) {
        char *id = plan->agents[i < plan->n_agents ? i : i - plan->n_agents];
        if (can_run_check(state, id, of_job, i < plan->n_agents) &&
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

int nl_rollout_make_part(const struct nl_state *state, const Request *request,
                         struct nl_rollout *ret) {
    Plan *plan = &ret->made.plan;
    int rv = take_request(request, ret);
    if (rv == NL_OK && plan->spec->job[0] != '\0') {
        rv = resolve_saved_job(state, request, ret);
    }
    // Stored schedules and runs may have rules without effect, which earlier versions accepted.
    bool is_new = !request->is_stored && plan->retry_of[0] == '\0' && request->existing == NULL;
    if (rv == NL_OK && !nl_plan_rules_ok(plan, is_new ? &ret->asked : NULL, ret->why)) {
        return NL_EINVAL;
    }
    if (rv == NL_OK && plan->batch_by[0] != '\0' && plan->n_agents > 0) {
        rv = group_hosts_by_label(state, request, ret);
    }
    if (rv != NL_OK || request->without_defaults) {
        return rv;
    }
    if (plan->check != NULL && plan->check->agent_id[0] == '\0') {
        rv = choose_check_host(state, request, ret);
    }
    nl_plan_complete(plan);
    plan->default_parallel = 0;
    return rv == NL_OK && !nl_plan_fits_hosts(plan, ret->why) ? NL_EINVAL : rv;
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

int nl_rollout_make(const struct nl_state *state, const Request *request, struct nl_rollout *ret) {
    Plan *plan = &ret->made.plan;
    int rv = nl_rollout_make_part(state, request, ret);
    if (rv != NL_OK) {
        return rv;
    }
    if (request->existing == NULL && nl_job_reserves_lock(state, request->who, plan, ret->why)) {
        return NL_EPERM;
    }
    if (request->existing != NULL) {
        // A repeat is the same run, even if another version or client has sent the first request.
        plan->request = request->existing->request;
        plan->selector = request->existing->selector;
    } else if (nl_state_has_shells(state) && !request->without_defaults) {
        keep_request(ret);
        plan->selector = request->selector;
    }
    rv = nl_rollout_link_retry(state, request, ret);
    return rv == NL_OK && plan->n_steps > 0 ? nl_rollout_add_steps(state, request, ret) : rv;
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
                                        .is_stored = true},
                             ret);
    ret->asked.spec = schedule->plan->spec;
    return rv;
}

void nl_rollout_close(struct nl_rollout *rollout) {
    nl_rollout_steps_free(rollout->steps);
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
