// Plans a job with steps. Each step is planned like a run of its own job, and then becomes a part
// of the one run, which has the outer job's name, owner and lock.
#include <assert.h>
#include <glib.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/notify.h"
#include "common/base/err.h"
#include "common/proto/messages.h"
#include "common/proto/rerun.h"
#include "common/proto/runs.h"
#include "common/selector/selector.h"
#include "server/jobs/job_steps.h"
#include "server/jobs/rollout_internal.h"
#include "server/jobs/selection.h"

typedef Nodelink__V1__JobSet Job;
typedef Nodelink__V1__RunPlan Plan;
typedef struct nl_rollout_request Request;

enum { KEPT_MAX = NL_SAVED_JOB_PARAMETERS_MAX * (NL_PLAN_STEPS_MAX + 1) };

struct step {
    const Job *job;
    const Plan *earlier;  // the same step in the existing or retried run; or NULL
    char **hosts;         // owned array
    size_t n_hosts;
    uint32_t pick;  // in a retry: how many hosts are still missing; or 0
    // If it is planned only for its check: the command or check that has its earlier values.
    const Nodelink__V1__TaskSpec *finished;
    Nodelink__V1__TaskSpec asked;
    Nodelink__V1__Label values[NL_SAVED_JOB_PARAMETERS_MAX],
        *value_list[NL_SAVED_JOB_PARAMETERS_MAX];
    Job kept_job;  // a shallow copy of `job`; see keep_defaults
    Nodelink__V1__JobParameter parameters[NL_SAVED_JOB_PARAMETERS_MAX],
        *parameter_list[NL_SAVED_JOB_PARAMETERS_MAX];
    Nodelink__V1__RunSelector selector;
    struct nl_rollout rollout;
};

struct nl_rollout_steps {
    Plan *plans[NL_PLAN_STEPS_MAX];
    char **agents;  // owned array
    Nodelink__V1__Label kept[KEPT_MAX], *kept_list[KEPT_MAX];
    size_t n;
    struct step at[];  // by position in the job; a step without hosts is left out of the run
};

void nl_rollout_steps_free(struct nl_rollout_steps *steps) {
    if (steps == NULL) {
        return;
    }
    for (size_t i = 0; i < steps->n; i++) {
        free((void *)steps->at[i].hosts);
        nl_rollout_close_part(&steps->at[i].rollout);
    }
    free((void *)steps->agents);
    free(steps);
}

// ---- the hosts of each step --------------------------------------------------

struct name_check {
    const struct nl_state *state;
    const struct nl_who *who;
    const Job *step;
    char **used;  // the hosts of all steps, sorted
    size_t n_used;
    struct nl_rollout *rollout;
};

static int require_usable(void *user, const char *name) {
    const struct name_check *c = user;
    const struct nl_agent *agent = nl_state_agent(c->state, name);
    if (agent != NULL && agent->connection != NL_AGENT_DELETED &&
        nl_access_shows(c->state, c->who, name, NULL)) {
        return NL_OK;
    }
    return nl_rollout_refuse(c->rollout, NL_EINVAL,
                             "step %s names agent %s, which does not exist or which you may not "
                             "use; nothing was done",
                             c->step->name, name);
}

static int require_used(void *user, const char *name) {
    const struct name_check *c = user;
    if (c->used != NULL && bsearch((const void *)&name, (const void *)c->used, c->n_used,
                                   sizeof *c->used, nl_selector_compare) != NULL) {
        return NL_OK;
    }
    return nl_rollout_refuse(c->rollout, NL_EINVAL,
                             "no step of job %s is for agent %s; nothing was done",
                             c->rollout->made.plan.spec->job, name);
}

// Refuses a request that names a host on which no step would run.
static int check_requested_hosts(const struct nl_state *state, const Request *request,
                                 struct nl_rollout *r) {
    const Plan *plan = &r->made.plan;
    const char *text = request->selection;
    struct name_check c = {.rollout = r};
    int rv = NL_OK;
    if (text != NULL && strcmp(text, nl_state_job(state, plan->spec->job)->selection) == 0) {
        return NL_OK;  // the job's own selector is only a limit
    }
    for (size_t i = 0; i < r->steps->n; i++) {
        for (size_t k = 0; rv == NL_OK && k < r->steps->at[i].n_hosts; k++) {
            rv = nl_selection_add(&c.used, &c.n_used, r->steps->at[i].hosts[k]);
        }
    }
    nl_selection_sort(c.used, c.n_used);
    for (size_t i = 0; rv == NL_OK && text == NULL && i < plan->n_agents; i++) {
        rv = require_used(&c, plan->agents[i]);
    }
    // Only a client knows the groups of its inventory, and without them `text` cannot be read.
    if (rv == NL_OK && text != NULL &&
        (request->selector == NULL || request->selector->n_groups == 0)) {
        rv = nl_selection_each_name(state, text, require_used, &c);
    }
    free((void *)c.used);
    return rv;
}

static int select_hosts(const struct nl_state *state, const Request *request, struct step *step,
                        struct nl_rollout *r) {
    const Plan *plan = &r->made.plan;
    Nodelink__V1__TaskSpec spec = *step->job->spec;
    struct nl_selector *selector = NULL;
    char untrusted[NL_SELECTOR_TRUST_WHY];
    spec.job = plan->spec->job;
    int rv = step->job->selection[0] != '\0'
                 ? nl_selection_read(state, step->job->selection, &selector, r->why, sizeof r->why)
                 : NL_OK;
    if (rv == NL_OK && selector != NULL) {
        struct name_check c = {
            .state = state, .who = request->who, .step = step->job, .rollout = r};
        rv = nl_selection_each_name(state, step->job->selection, require_usable, &c);
    }
    for (size_t i = 0; rv == NL_OK && i < plan->n_agents; i++) {
        const struct nl_agent *agent = nl_state_agent(state, plan->agents[i]);
        if (agent == NULL || (selector != NULL && !nl_selection_takes(selector, agent))) {
            continue;
        }
        rv = nl_selection_trusts(state, request->who, &spec, selector, agent, untrusted)
                 ? nl_selection_add(&step->hosts, &step->n_hosts, plan->agents[i])
                 : nl_rollout_refuse(r, NL_EPERM, "not allowed: %s", untrusted);
    }
    nl_selector_free(selector);
    if (rv == NL_OK && step->n_hosts == 0) {
        return nl_rollout_refuse(r, NL_EINVAL,
                                 "step %s is for '%.200s', which matches none of the selected "
                                 "agents that you may use; nothing was done",
                                 step->job->name, step->job->selection);
    }
    return rv;
}

// A repeated request keeps the hosts of the first one.
static int repeat_hosts(const Plan *existing, struct nl_rollout_steps *steps) {
    int rv = NL_OK;
    for (size_t i = 0; i < existing->n_step_plans && existing->n_steps == steps->n; i++) {
        const Plan *old = existing->step_plans[i];
        struct step *step = &steps->at[old->step - 1];
        step->earlier = old;
        step->pick = old->pick;
        for (size_t k = 0; rv == NL_OK && k < old->n_agents; k++) {
            rv = nl_selection_add(&step->hosts, &step->n_hosts, old->agents[k]);
        }
    }
    return rv;
}

// The request's agents limit only the last step, because each other one has to be complete.
static int take_remaining_hosts(const Request *request, struct nl_rollout *r) {
    const struct nl_retry *retry = &r->retry;
    const Plan *old = retry->run->plan;
    g_autoptr(GHashTable) asked = g_hash_table_new(g_str_hash, g_str_equal);
    int rv = NL_OK;
    for (size_t i = 0; i < r->asked.n_agents; i++) {
        g_hash_table_add(asked, r->asked.agents[i]);
    }
    for (uint32_t start = 0; rv == NL_OK && start < old->n_agents;) {
        const struct nl_run_part part = nl_run_part_at(old, start);
        struct step *step = &r->steps->at[part.plan->step - 1];
        uint32_t left = nl_run_left_to_retry(&part, retry->marks, request->retry_unknown);
        if (left != nl_run_left_to_retry(&part, retry->marks, true)) {
            return nl_rollout_refuse(r, NL_EINVAL,
                                     "the outcome of step %s is unknown on some hosts, so run %s "
                                     "cannot continue; check them, and add --retry-unknown to run "
                                     "the step there again",
                                     nl_run_step_name(old, start), retry->run->id);
        }
        for (uint32_t i = part.start; rv == NL_OK && left > 0 && i < part.end; i++) {
            bool wanted =
                part.plan->step < old->n_steps || g_hash_table_contains(asked, old->agents[i]);
            if (wanted && !retry->departed[i] &&
                nl_run_should_retry(retry->marks[i], request->retry_unknown)) {
                rv = nl_selection_add(&step->hosts, &step->n_hosts, old->agents[i]);
            }
        }
        if (part.plan->pick != 0) {
            step->pick = left < step->n_hosts ? left : (uint32_t)step->n_hosts;
        }
        start = part.end;
    }
    return rv;
}

static int find_hosts(const struct nl_state *state, const Request *request, struct nl_rollout *r) {
    const struct nl_run *retried = r->retry.run;
    int rv = NL_OK;
    if (request->existing != NULL && request->existing->n_step_plans > 0 &&
        request->existing->n_steps == r->steps->n) {
        return repeat_hosts(request->existing, r->steps);
    }
    if (r->made.plan.retry_of[0] == '\0') {
        for (size_t i = 0; rv == NL_OK && i < r->steps->n; i++) {
            rv = select_hosts(state, request, &r->steps->at[i], r);
        }
        return rv == NL_OK ? check_requested_hosts(state, request, r) : rv;
    }
    if (retried == NULL || retried->plan->n_steps != r->steps->n) {
        return nl_rollout_refuse(r, NL_EINVAL,
                                 "there is no run %.128s with these steps to continue",
                                 r->made.plan.retry_of);
    }
    return take_remaining_hosts(request, r);
}

// ---- what a retry takes from the steps that it does not repeat ----------------

static int keep_parameter(const struct nl_state *state, char *name, struct nl_rollout *r) {
    Plan *plan = &r->made.plan;
    const Nodelink__V1__TaskSpec *asked = r->asked.spec;
    if (nl_parameter_value(plan->kept_parameters, plan->n_kept_parameters, name) != NULL) {
        return NL_OK;
    }
    const char *kept = nl_retry_kept_value(state, &r->retry, name);
    const char *given = nl_parameter_value(asked->job_parameters, asked->n_job_parameters, name);
    if (kept == NULL) {
        return NL_OK;
    }
    if (given != NULL && strcmp(given, kept) != 0) {
        return nl_rollout_refuse(r, NL_EINVAL,
                                 "earlier steps of run %s have used %.64s=%.100s, so its retry "
                                 "cannot use another value; start a new run",
                                 r->retry.run->id, name, kept);
    }
    assert(plan->n_kept_parameters < KEPT_MAX);
    Nodelink__V1__Label *label = &r->steps->kept[plan->n_kept_parameters];
    nodelink__v1__label__init(label);
    label->key = name;
    label->value = nl_message_text(kept);
    plan->kept_parameters[plan->n_kept_parameters++] = label;
    return NL_OK;
}

// Returns the value that a parameter has in this step of the plan, or NULL.
static const char *find_step_value(const Plan *plan, uint32_t number, const char *name) {
    for (size_t i = 0; i < plan->n_step_plans; i++) {
        const Nodelink__V1__TaskSpec *spec = plan->step_plans[i]->spec;
        if (plan->step_plans[i]->step == number) {
            return nl_parameter_value(spec->job_parameters, spec->n_job_parameters, name);
        }
    }
    return NULL;
}

// Whether the step had the same value for its parameter as an earlier step that has succeeded.
static bool follows_earlier_step(const struct nl_state *state, const struct nl_rollout *r,
                                 uint32_t number, const char *name) {
    const char *value = find_step_value(r->retry.run->plan, number, name);
    bool is_shared = false;
    for (uint32_t i = 0; value != NULL && i + 1 < number; i++) {
        is_shared |= nl_saved_job_parameter(r->steps->at[i].job, name) != NULL;
    }
    const char *kept = is_shared ? nl_retry_kept_value(state, &r->retry, name) : NULL;
    return kept != NULL && strcmp(kept, value) == 0;
}

// With another value, a later step would deploy a version that has not had the earlier ones.
static int keep_parameters(const struct nl_state *state, const Job *outer, struct nl_rollout *r) {
    int rv = NL_OK;
    r->made.plan.kept_parameters = r->steps->kept_list;
    for (size_t i = 0; rv == NL_OK && i < outer->n_parameters && i < NL_SAVED_JOB_PARAMETERS_MAX;
         i++) {
        rv = keep_parameter(state, outer->parameters[i]->name, r);
    }
    for (uint32_t number = 2; rv == NL_OK && number <= r->steps->n; number++) {
        const Job *job = r->steps->at[number - 1].job;
        for (size_t i = 0; rv == NL_OK && i < job->n_parameters && i < NL_SAVED_JOB_PARAMETERS_MAX;
             i++) {
            if (follows_earlier_step(state, r, number, job->parameters[i]->name)) {
                rv = keep_parameter(state, job->parameters[i]->name, r);
            }
        }
    }
    return rv;
}

// After a restore, a run that ends there reports the hosts that it has not started as unknown.
static bool ended_at_first_check(const struct nl_state *state, const struct nl_run *run) {
    char own_check[NL_RUN_TASK_ID_SIZE];
    if (nl_run_has_first_check(run)) {
        return true;
    }
    nl_run_hook_id(run->id, NL_PLAN_CHECK, run->batch, own_check);
    return run->plan->check_step != 0 && run->unchecked && run->n[NL_RUN_LOST] > 0 &&
           run->n[NL_RUN_LOST] + run->n[NL_RUN_SKIPPED] == run->begun &&
           nl_state_task(state, own_check) == NULL;
}

// Returns the step whose check and pause have to come before the retry starts, or 0. The run itself
// repeats a failed check of its first step.
static uint32_t find_owed_step(const struct nl_state *state, const struct nl_run *last,
                               const struct nl_rollout *r) {
    const Plan *plan = &r->made.plan;
    uint32_t step = ended_at_first_check(state, last)
                        ? last->plan->check_step
                        : nl_run_part_at(last->plan, last->batch_start).plan->step;
    if (step == 0 || step > plan->n_steps || step == plan->step_plans[0]->step) {
        return 0;
    }
    bool is_over = r->steps->at[step - 1].n_hosts == 0 &&
                   step < plan->step_plans[plan->n_step_plans - 1]->step;
    return last->unchecked || is_over ? step : 0;
}

// ---- the plan of each step ---------------------------------------------------

// Gives each parameter of the step a value, including its own defaults, because its tasks carry the
// name of the outer job. `before` is the plan of the existing or retried run, or NULL.
static void ask_for_step(const Job *outer, const Plan *before, uint32_t number,
                         const struct nl_rollout *r) {
    struct step *step = &r->steps->at[number - 1];
    const Nodelink__V1__TaskSpec *asked = r->asked.spec;
    const Plan *plan = &r->made.plan;
    step->asked = *asked;
    step->asked.job = step->job->name;
    step->asked.job_parameters = step->value_list;
    step->asked.n_job_parameters = 0;
    // Its tasks join the trace of the run, and a repeated request may have another trace.
    step->asked.traceparent = step->asked.tracestate = nl_message_text(NULL);
    // Deadlines apply to the whole run.
    step->asked.start_by_ms = step->asked.start_within_ms = 0;
    step->asked.finish_by_ms = step->asked.finish_within_ms = 0;
    for (size_t i = 0; i < step->job->n_parameters && i < NL_SAVED_JOB_PARAMETERS_MAX; i++) {
        const Nodelink__V1__JobParameter *own = step->job->parameters[i];
        const Nodelink__V1__JobParameter *shared = nl_saved_job_parameter(outer, own->name);
        const char *value =
            nl_parameter_value(plan->kept_parameters, plan->n_kept_parameters, own->name);
        if (value != NULL && shared == NULL && before != NULL) {
            // Steps that had different values use the name for different things.
            const char *old = find_step_value(before, number, own->name);
            value = old != NULL && strcmp(old, value) == 0 ? value : NULL;
        }
        if (value == NULL && step->finished != NULL) {
            value = nl_parameter_value(step->finished->job_parameters,
                                       step->finished->n_job_parameters, own->name);
        }
        if (value == NULL) {
            value = nl_saved_job_value(shared != NULL ? shared : own, asked);
        }
        if (value != NULL) {
            Nodelink__V1__Label *label = &step->values[step->asked.n_job_parameters];
            nodelink__v1__label__init(label);
            label->key = own->name;
            label->value = nl_message_text(value);
            step->value_list[step->asked.n_job_parameters++] = label;
        }
    }
}

// Whether no request of the retry chain has given the parameter a value. That is unknown once the
// first run has expired.
static bool was_never_given(const struct nl_state *state, const struct nl_run *retried,
                            const char *name) {
    bool has_first = false;
    for (const struct nl_run *run = NULL; (run = nl_run_chain_next(state, retried, run)) != NULL;) {
        const Nodelink__V1__TaskSpec *spec = run->plan->spec;
        if (nl_parameter_value(spec->job_parameters, spec->n_job_parameters, name) != NULL) {
            return false;
        }
        has_first = has_first || run->plan->retry_of[0] == '\0';
    }
    return has_first;
}

// An earlier default that a retry keeps was written by the job's author. It remains the default for
// this run, so that the limits on the values of users do not apply to it. The same holds for an
// empty value, which the outer job has already accepted.
static void keep_defaults(const struct nl_state *state, const Plan *plan, struct step *step) {
    const struct nl_run *retried = nl_state_run(state, plan->retry_of);
    const Nodelink__V1__TaskSpec *finished = step->finished;
    step->kept_job = *step->job;
    if (step->job->n_parameters > NL_SAVED_JOB_PARAMETERS_MAX) {
        return;
    }
    step->kept_job.parameters = step->parameter_list;
    for (size_t i = 0; i < step->job->n_parameters; i++) {
        Nodelink__V1__JobParameter *p = step->parameter_list[i] = &step->parameters[i];
        *p = *step->job->parameters[i];
        const char *kept =
            nl_parameter_value(plan->kept_parameters, plan->n_kept_parameters, p->name);
        if (kept == NULL && finished != NULL) {
            kept =
                nl_parameter_value(finished->job_parameters, finished->n_job_parameters, p->name);
        }
        const char *value = nl_saved_job_value(p, &step->asked);
        bool is_kept = retried != NULL && kept != NULL && strcmp(kept, value) == 0 &&
                       was_never_given(state, retried, p->name);
        if (is_kept || (value != NULL && value[0] == '\0')) {
            p->has_default = true;
            p->default_value = nl_message_text(value);
        }
    }
}

// Makes the step a part of the outer job, whose permission covers it and whose lock it shares.
static void adopt_step(struct step *step, uint32_t number, Plan *outer) {
    struct nl_plan_copy *made = &step->rollout.made;
    made->spec.job = outer->spec->job;
    for (size_t i = 0; i < NL_PLAN_EXTRAS; i++) {
        made->extras[i].job = outer->spec->job;
    }
    if (step->pick != 0) {
        made->plan.pick = step->pick;
    } else if (made->plan.pick > step->n_hosts) {
        made->plan.pick = (uint32_t)step->n_hosts;
    }
    nodelink__v1__run_selector__init(&step->selector);
    step->selector.text = step->job->selection;
    made->plan.selector = &step->selector;
    made->plan.what = step->job->selection;
    made->plan.step = number;
    made->plan.n_from_job = 0;
    made->plan.lock = made->plan.retry_of = nl_message_text(NULL);
    made->plan.notify = NULL;
    outer->spec->private_output = outer->spec->private_output || made->spec.private_output;
}

static int plan_step(const struct nl_state *state, const Request *request, const Job *outer,
                     uint32_t number, struct nl_rollout *r) {
    struct step *step = &r->steps->at[number - 1];
    Plan plan = NODELINK__V1__RUN_PLAN__INIT;
    ask_for_step(outer, r->retry.run != NULL ? r->retry.run->plan : request->existing, number, r);
    keep_defaults(state, &r->made.plan, step);
    if (request->existing != NULL && step->earlier != NULL) {  // a repeat may accept more mistakes
        step->asked.no_warn = step->earlier->spec->no_warn;
        step->asked.n_no_warn = step->earlier->spec->n_no_warn;
    }
    plan.spec = &step->asked;
    plan.agents = step->hosts;
    plan.n_agents = step->n_hosts;
    plan.no_wait = r->made.plan.no_wait;
    plan.retry_of = r->asked.retry_of;
    plan.default_parallel = r->asked.default_parallel;
    const Request of_step = {.plan = &plan,
                             .who = request->who,
                             .existing = step->earlier,
                             .expects_commands = request->expects_commands,
                             .lock = r->made.plan.lock,
                             .retry = r->retry.run != NULL ? &r->retry : NULL,
                             .step = number,
                             .job = &step->kept_job};
    int rv = nl_rollout_make_part(state, &of_step, &step->rollout);
    if (rv != NL_OK) {
        return nl_rollout_refuse(r, rv, "step %s: %s", step->job->name, step->rollout.why);
    }
    if (nl_saved_job_extended(step->job, &step->rollout.made.spec)) {
        return nl_rollout_refuse(r, NL_EINVAL,
                                 "step %s has a shorter timeout or kill grace than the request; "
                                 "leave them out, or change that job",
                                 step->job->name);
    }
    if (step->pick != 0 && nl_plan_has_batches(&step->rollout.made.plan)) {
        return nl_rollout_refuse(r, NL_EINVAL, "step %s no longer picks its hosts; start a new run",
                                 step->job->name);
    }
    adopt_step(step, number, &r->made.plan);
    return NL_OK;
}

static int join_steps(struct nl_rollout *r) {
    struct nl_rollout_steps *steps = r->steps;
    Plan *plan = &r->made.plan;
    int rv = NL_OK;
    plan->step_plans = steps->plans;
    plan->n_agents = 0;
    plan->parallel = 0;
    for (size_t i = 0; i < steps->n; i++) {
        Plan *part = &steps->at[i].rollout.made.plan;
        if (steps->at[i].n_hosts > 0) {
            steps->plans[plan->n_step_plans++] = part;
        }
        for (size_t k = 0; rv == NL_OK && k < steps->at[i].n_hosts; k++) {
            rv = nl_selection_add(&steps->agents, &plan->n_agents, part->agents[k]);
        }
    }
    plan->agents = steps->agents;
    if (rv == NL_OK && plan->n_agents == 0) {
        return nl_rollout_refuse_empty_retry(r);
    }
    return rv == NL_OK && plan->n_agents > NL_STATE_RUN_AGENTS_MAX
               ? nl_rollout_refuse(r, NL_EINVAL, "the steps have more than %u hosts together",
                                   NL_STATE_RUN_AGENTS_MAX)
               : rv;
}

// Gives a step without hosts those that it had in `last`, among which its check can run.
static int take_check_hosts(const struct nl_state *state, const struct nl_run *last,
                            struct step *step) {
    const Plan *plan = nl_run_part_at(last->plan, last->batch_start).plan;
    int rv = NL_OK;
    step->finished = plan->spec;
    if (ended_at_first_check(state, last)) {
        step->finished = last->plan->check;
        rv = nl_selection_add(&step->hosts, &step->n_hosts, last->plan->check->agent_id);
        plan = last->plan;
    }
    for (size_t i = 0; rv == NL_OK && i < plan->n_agents; i++) {
        rv = nl_selection_add(&step->hosts, &step->n_hosts, plan->agents[i]);
    }
    return rv;
}

// Call this after join_steps, so that a step which is planned only for its check stays left out.
static int add_owed_end(const struct nl_state *state, const Request *request, const Job *outer,
                        struct nl_rollout *r) {
    const struct nl_run *last = nl_run_last_attempt(state, r->retry.run);
    uint32_t number = find_owed_step(state, last, r);
    struct step *step = number != 0 ? &r->steps->at[number - 1] : NULL;
    int rv = NL_OK;
    if (step == NULL && last->begun == 0) {  // it has not got past its own first pause
        r->made.plan.ask = last->plan->ask;
        r->made.plan.pause_ms = last->plan->pause_ms;
    }
    if (step == NULL || step->job->rollout == NULL) {
        return NL_OK;
    }
    if (step->n_hosts == 0) {
        r->made.plan.ask = step->job->rollout->ask;
        r->made.plan.pause_ms = step->job->rollout->pause_ms;
    }
    if (step->job->rollout->check == NULL) {
        return NL_OK;
    }
    if (step->n_hosts == 0) {
        step->pick = 0;
        rv = take_check_hosts(state, last, step);
        rv = rv == NL_OK ? plan_step(state, request, outer, number, r) : rv;
    }
    if (rv == NL_OK) {
        r->made.check = step->rollout.made.check;
        r->made.check.job_parameters = step->rollout.made.spec.job_parameters;
        r->made.check.n_job_parameters = step->rollout.made.spec.n_job_parameters;
        r->made.plan.check = &r->made.check;
        r->made.plan.check_step = number;
    }
    return rv;
}

int nl_rollout_add_steps(const struct nl_state *state, const Request *request,
                         struct nl_rollout *r) {
    Plan *plan = &r->made.plan;
    const Job *outer = nl_state_job(state, plan->spec->job);
    const char *lock = plan->lock;
    if (!nl_job_steps_ok(state, outer, &lock, r->why)) {
        return NL_EINVAL;
    }
    plan->lock = nl_message_text(lock);
    if (plan->n_agents == 0) {  // a schedule is being saved, and only its lock matters
        return NL_OK;
    }
    if (plan->notify == NULL) {
        plan->notify = (Nodelink__V1__Notify *)(uintptr_t)nl_state_job_notify(state, outer);
    }
    r->steps = calloc(1, sizeof *r->steps + plan->n_steps * sizeof *r->steps->at);
    if (r->steps == NULL) {
        return NL_ENOMEM;
    }
    r->steps->n = plan->n_steps;
    for (size_t i = 0; i < plan->n_steps; i++) {
        r->steps->at[i].job = nl_state_job(state, plan->steps[i]);
    }
    bool continues = r->retry.run != NULL;
    int rv = find_hosts(state, request, r);
    rv = rv == NL_OK && continues ? keep_parameters(state, outer, r) : rv;
    for (uint32_t i = 0; rv == NL_OK && i < plan->n_steps; i++) {
        rv = r->steps->at[i].n_hosts > 0 ? plan_step(state, request, outer, i + 1, r) : NL_OK;
    }
    rv = rv == NL_OK ? join_steps(r) : rv;
    return rv == NL_OK && continues ? add_owed_end(state, request, outer, r) : rv;
}
