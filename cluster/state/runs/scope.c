// The host check, which is applied whenever work starts. The agent must be the host that the run
// was created for, and must still match the selectors of the run and of its saved job.
//
// Selector terms about host facts and agent states always count as matching, because those values
// change by themselves or through the command.

#include <inttypes.h>
#include <stdio.h>

#include "cluster/state/planted.h"
#include "cluster/state/runs/guards.h"
#include "cluster/state/runs/internal.h"
#include "common/proto/run_marks.h"
#include "common/proto/runs.h"
#include "common/selector/selector.h"

typedef Nodelink__V1__TaskSpec Spec;

// ---- selectors ---------------------------------------------------------------

static void clear_entry(struct nl_scope_entry *entry) {
    free(entry->text);
    free(entry->run);
    nl_selector_free(entry->selector);
    *entry = (struct nl_scope_entry){0};
}

void nl_scopes_clear(struct nl_scopes *scopes) {
    for (size_t i = 0; i < NL_SCOPES_CACHED; i++) {
        clear_entry(&scopes->entries[i]);
    }
}

static const char *find_group(void *user, const char *name) {
    const Nodelink__V1__GroupSet *group = nl_state_group(user, name);
    return group != NULL ? group->selection : NULL;
}

static const char *find_client_group(void *user, const char *name) {
    const Nodelink__V1__RunScope *scope = user;
    for (size_t i = 0; i < scope->n_groups; i++) {
        if (strcmp(scope->groups[i]->name, name) == 0) {
            return scope->groups[i]->selection;
        }
    }
    return NULL;
}

// Returns the parsed selector from a cache, valid until the next call. Returns NULL if the text is
// invalid or memory runs out. The text may use the groups in the scope of `run`, which may be NULL.
static struct nl_selector *get_cached_selector(const struct nl_state *of, const char *text,
                                               const struct nl_run *run) {
    bool has_groups = run != NULL && run->scope != NULL && run->scope->n_groups > 0;
    char key[NL_RUN_TASK_ID_SIZE] = "";
    if (has_groups) {
        snprintf(key, sizeof key, "%s@%" PRIu64, run->id, run->created_ms);
    }
    // Casting away const is safe, because only the selector cache changes.
    struct nl_state *state = (struct nl_state *)(uintptr_t)of;
    struct nl_scopes *scopes = &state->scopes;
    for (size_t age = 1; age <= NL_SCOPES_CACHED; age++) {
        const struct nl_scope_entry *known =
            &scopes->entries[(scopes->next - age) % NL_SCOPES_CACHED];
        if (known->text != NULL && strcmp(known->text, text) == 0 &&
            strcmp(known->run != NULL ? known->run : "", key) == 0) {
            return known->selector;
        }
    }
    struct nl_scope_entry *entry = &scopes->entries[scopes->next++ % NL_SCOPES_CACHED];
    struct nl_selector_error ignored;
    clear_entry(entry);
    entry->selector = nl_selector_new();
    int rv = entry->selector != NULL ? nl_text_copy(text, &entry->text) : NL_ENOMEM;
    if (rv == NL_OK && has_groups) {
        nl_selector_groups(entry->selector, find_client_group, run->scope);
        rv = nl_text_copy(key, &entry->run);
    }
    if (rv == NL_OK) {
        nl_selector_kept_groups(entry->selector, find_group, state);
        rv = nl_selector_add(entry->selector, text, &ignored);
    }
    // With --all, --label or --hosts-from, a run's selector may only exclude or narrow. Such a
    // selector starts from all agents.
    if (rv == NL_OK && !nl_selector_adds(entry->selector)) {
        nl_selector_everybody(entry->selector);
    }
    if (rv == NL_ENOMEM) {
        scopes->no_memory = true;
        clear_entry(entry);
    } else if (rv != NL_OK) {
        nl_selector_free(entry->selector);
        entry->selector = NULL;
    }
    return entry->selector;
}

// Returns true if the agent must match by name or by cluster-assigned labels, and not by labels
// that it declares itself. This applies to tasks with secrets, and to saved jobs whose submitter
// may run the command only as that job.
static bool needs_trusted_labels(const struct nl_state *state, const Spec *spec,
                                 const char *agent) {
    Spec plain = *spec;
    plain.job = (char *)protobuf_c_empty_string;
    return (spec->secrets != NULL && !NL_PLANTED_DEFECT("secret-trusts-own-label")) ||
           (spec->job[0] != '\0' && !nl_owner_may_start(state, &plain, agent, NULL));
}

static bool selector_matches_agent(const struct nl_state *state, const char *text,
                                   const struct nl_run *run, const Spec *spec,
                                   const struct nl_agent *agent) {
    if (text[0] == '\0') {
        return true;
    }
    struct nl_selector *selector = get_cached_selector(state, text, run);
    struct nl_selector_agent host = {.id = agent->id};
    host.labels = nl_agent_labels(agent, &host.n_labels);
    if (selector == NULL ||
        !(nl_selector_takes(selector, &host) || nl_selector_lacks_facts(selector, &host))) {
        return false;
    }
    host.labels = agent->set_labels;
    host.n_labels = agent->n_set_labels;
    return !needs_trusted_labels(state, spec, agent->id) || nl_selector_takes(selector, &host);
}

// ---- a new run ---------------------------------------------------------------

// Returns true if the selector uses labels or groups. A selector with only names cannot stop
// matching an agent.
static bool uses_labels_or_groups(const char *selector) {
    return strpbrk(selector, "=@") != NULL;
}

// Returns true if RunPlan.what is a selector that uses labels or groups and that matches all of the
// plan's agents. Clients before feature version 17 send no other form of their selector, and this
// field is free text.
static bool selector_covers_plan(const struct nl_state *state, const Nodelink__V1__RunPlan *plan) {
    bool all = uses_labels_or_groups(plan->what);
    for (size_t i = 0; all && i < plan->n_agents; i++) {
        const struct nl_agent_rec *rec = nl_agent_present(state, plan->agents[i]);
        all =
            rec == NULL || selector_matches_agent(state, plan->what, NULL, plan->spec, &rec->agent);
    }
    return all;
}

Nodelink__V1__RunScope nl_run_scope(const struct nl_apply *a, const Nodelink__V1__RunPlan *plan) {
    const struct nl_run *retried = nl_state_run(a->state, plan->retry_of);
    Nodelink__V1__RunScope scope = NODELINK__V1__RUN_SCOPE__INIT;
    scope.last_serial = a->state->globals.last_serial;
    if (a->command->body_case == NODELINK__V1__COMMAND__BODY_SCHEDULE_FIRE) {
        const Nodelink__V1__ScheduleFire *m = a->command->schedule_fire;
        char *selection = nl_state_schedule(a->state, m->name)->schedule->selection;
        scope.selector = uses_labels_or_groups(selection) ? selection : scope.selector;
        scope.dropped_count = m->dropped_count;
        scope.dropped = m->dropped;
        scope.n_dropped = m->n_dropped;
    } else if (retried != NULL && retried->scope != NULL &&
               !NL_PLANTED_DEFECT("retry-forgets-scope")) {
        scope.last_serial = retried->scope->last_serial;
        // A replaced load balancer must not block the retry, which names it again.
        if (nl_state_has(a->state, NL_FEATURE_HOST_PHASES)) {
            scope.last_hook_serial = a->state->globals.last_serial;
        }
        scope.selector = retried->scope->selector;
        scope.groups = retried->scope->groups;
        scope.n_groups = retried->scope->n_groups;
    } else if (plan->selector != NULL && nl_state_has(a->state, NL_FEATURE_RUN_REQUESTS)) {
        scope.selector = plan->selector->text;
        scope.groups = plan->selector->groups;
        scope.n_groups = plan->selector->n_groups;
    } else if (selector_covers_plan(a->state, plan)) {
        scope.selector = plan->what;
    }
    return scope;
}

static bool was_ephemeral(const struct nl_run *run, size_t i) {
    return run->scope != NULL && i / 8 < run->scope->ephemeral.len &&
           (run->scope->ephemeral.data[i / 8] >> i % 8 & 1) != 0;
}

static int compare_names(const void *a, const void *b) {
    return strcmp(*(char *const *)a, *(char *const *)b);
}

// Returns the sorted names of the run's ephemeral hosts (owned), or NULL if there is no memory.
static char **ephemeral_names(const struct nl_run *run, size_t *ret_n) {
    char **names = calloc(run->plan->n_agents, sizeof *names);
    for (size_t i = 0; names != NULL && i < run->plan->n_agents; i++) {
        if (was_ephemeral(run, i)) {
            names[(*ret_n)++] = run->plan->agents[i];
        }
    }
    if (names != NULL) {
        qsort((void *)names, *ret_n, sizeof *names, compare_names);
    }
    return names;
}

// A retry may name hosts that have since been deleted. Only the retried run still knows whether
// they were ephemeral.
int nl_scope_mark_ephemeral(const struct nl_state *state, const Nodelink__V1__RunPlan *plan,
                            ProtobufCBinaryData *ret) {
    const struct nl_run *retried = nl_state_run(state, plan->retry_of);
    size_t n_earlier = 0;
    char **earlier = retried != NULL ? ephemeral_names(retried, &n_earlier) : NULL;
    int rv = retried != NULL && earlier == NULL ? NL_ENOMEM : NL_OK;
    for (size_t i = 0; rv == NL_OK && i < plan->n_agents; i++) {
        const struct nl_agent_rec *rec = nl_agent_present(state, plan->agents[i]);
        bool ephemeral = rec != NULL && rec->agent.ephemeral_ms != 0;
        if (rec == NULL && earlier != NULL) {
            ephemeral = bsearch((const void *)&plan->agents[i], (const void *)earlier, n_earlier,
                                sizeof *earlier, compare_names) != NULL;
        }
        if (ephemeral && ret->data == NULL) {
            ret->len = (plan->n_agents + 7) / 8;
            ret->data = calloc(1, ret->len);
            rv = ret->data != NULL ? NL_OK : NL_ENOMEM;
        }
        if (ephemeral && rv == NL_OK) {
            ret->data[i / 8] |= (uint8_t)(1U << i % 8);
        }
    }
    free((void *)earlier);
    return rv;
}

// ---- each start --------------------------------------------------------------

// Returns true if the task need not match the run's selector. A check between batches may run on
// any host. Reboot probes and the plan's `verify` command are exempt unless they have secrets,
// because the run's command may have changed the host's labels.
static bool is_exempt_from_selector(const struct nl_run *run, uint32_t place, const Spec *spec) {
    if (place == 0 || place > run->plan->n_agents) {
        return place == 0;
    }
    const struct nl_run_host host = run->hosts[place - 1];
    return (host.phase == NL_PHASE_REBOOT || host.phase == NL_PHASE_VERIFY) &&
           !nl_run_host_has_ended(host) && spec->secrets == NULL;
}

// A run from before hosts were checked has no scope, and its agents have no serial numbers.
static const Nodelink__V1__RunScope *get_scope(const struct nl_run *run) {
    static const Nodelink__V1__RunScope NONE = NODELINK__V1__RUN_SCOPE__INIT;
    return run != NULL && run->scope != NULL ? run->scope : &NONE;
}

static uint64_t get_last_serial(const struct nl_run *run, uint32_t place) {
    const Nodelink__V1__RunScope *scope = get_scope(run);
    return place == 0 && scope->last_hook_serial != 0 ? scope->last_hook_serial
                                                      : scope->last_serial;
}

enum nl_run_cause nl_host_problem(const struct nl_state *state, const struct nl_run *run,
                                  uint32_t place, const Spec *spec, const char *agent_id) {
    const struct nl_agent_rec *rec = nl_agent_present(state, agent_id);
    if (rec == NULL || !nl_state_has(state, NL_FEATURE_HOST_CHECKS)) {
        return NL_CAUSE_NONE;  // the caller reports a missing agent
    }
    if (run != NULL && rec->agent.serial > get_last_serial(run, place) &&
        !NL_PLANTED_DEFECT("name-is-identity")) {
        return NL_CAUSE_REPLACED;
    }
    if (run != NULL && is_exempt_from_selector(run, place, spec)) {
        return NL_CAUSE_NONE;
    }
    const Nodelink__V1__JobSet *job = nl_state_job(state, spec->job);
    bool in_job = job == NULL ||
                  selector_matches_agent(state, job->selection, NULL, spec, &rec->agent) ||
                  NL_PLANTED_DEFECT("job-scope-unchecked");
    bool in_run = selector_matches_agent(state, get_scope(run)->selector, run, spec, &rec->agent) ||
                  NL_PLANTED_DEFECT("run-scope-unchecked");
    const Nodelink__V1__RunSelector *of_step =
        run != NULL && nl_run_has_steps(run) ? nl_run_step_of(run, place - 1)->plan.selector : NULL;
    bool in_step =
        of_step == NULL || selector_matches_agent(state, of_step->text, NULL, spec, &rec->agent);
    return in_job && in_run && in_step ? NL_CAUSE_NONE : NL_CAUSE_OUT_OF_SCOPE;
}

static bool allow_or_explain(enum nl_run_cause problem, char why[NL_RIGHTS_WHY]) {
    if (problem != NL_CAUSE_NONE && why != NULL) {
        snprintf(
            why, NL_RIGHTS_WHY, "%s",
            nl_run_mark_note(NODELINK__V1__RUN_MARK__RUN_UNREACHED, nl_run_cause_detail(problem)));
    }
    return problem == NL_CAUSE_NONE;
}

const struct nl_agent *nl_run_host_agent(const struct nl_state *state, const struct nl_run *run,
                                         uint32_t i) {
    const struct nl_agent_rec *rec = nl_agent_present(state, run->plan->agents[i]);
    return rec != NULL && rec->agent.serial <= get_scope(run)->last_serial ? &rec->agent : NULL;
}

// A selector that cannot be read, for example because a group is missing, excludes no host here.
static bool may_match(const struct nl_state *state, const char *text, const struct nl_run *run,
                      const struct nl_agent *agent) {
    static const Spec ANYONE = NODELINK__V1__TASK_SPEC__INIT;
    return selector_matches_agent(state, text, run, &ANYONE, agent) ||
           get_cached_selector(state, text, run) == NULL;
}

bool nl_selector_may_match(const struct nl_state *state, const char *text,
                           const struct nl_agent *agent) {
    return may_match(state, text, NULL, agent);
}

static bool job_may_match(const struct nl_state *state, const char *name,
                          const struct nl_agent *agent) {
    const Nodelink__V1__JobSet *job = nl_state_job(state, name);
    return job == NULL || may_match(state, job->selection, NULL, agent);
}

bool nl_run_host_has_left(const struct nl_state *state, const struct nl_run *run, uint32_t i) {
    const struct nl_agent *agent = nl_run_host_agent(state, run, i);
    if (NL_PLANTED_DEFECT("departed-host-blocks-retry")) {
        return false;
    }
    return agent == NULL || nl_host_is_gone(state, run, i) ||
           !may_match(state, get_scope(run)->selector, run, agent) ||
           !job_may_match(state, run->plan->spec->job, agent) ||
           !job_may_match(state, nl_run_step_name(run->plan, i), agent);
}

bool nl_host_is_gone(const struct nl_state *state, const struct nl_run *run, uint32_t i) {
    if (!was_ephemeral(run, i)) {
        return false;
    }
    const struct nl_agent *agent = nl_state_agent(state, run->plan->agents[i]);
    return agent == NULL || agent->connection != NL_AGENT_CONNECTED ||
           agent->serial > run->scope->last_serial;
}

bool nl_host_may_start(const struct nl_state *state, const Spec *spec, char why[NL_RIGHTS_WHY]) {
    if ((spec->run[0] == '\0' && spec->job[0] == '\0') ||
        NL_PLANTED_DEFECT("waiting-task-unchecked")) {
        return true;
    }
    enum nl_run_cause problem = nl_host_problem(state, nl_state_run(state, spec->run),
                                                spec->run_place, spec, spec->agent_id);
    return allow_or_explain(problem, why);
}

bool nl_keyed_task_may_start(const struct nl_state *state, const struct nl_task *task,
                             char why[NL_RIGHTS_WHY]) {
    enum nl_run_cause problem = NL_CAUSE_NONE;
    const struct nl_run *run = NULL;
    while (nl_is_keyed_task_id(task->id) && (run = nl_state_run_open_next(state, run)) != NULL) {
        uint32_t place = nl_run_keyed_place(state, run, task);
        if (place == 0) {
            continue;
        }
        problem = nl_host_problem(state, run, place, task->spec, task->spec->agent_id);
        if (problem == NL_CAUSE_NONE) {
            break;
        }
    }
    return allow_or_explain(problem, why);
}

Nodelink__V1__RunDetail nl_dropped_detail(const struct nl_state *state,
                                          const Nodelink__V1__RunPlan *plan, const char *agent_id) {
    if (nl_agent_present(state, agent_id) == NULL) {
        return DETAIL(NO_AGENT);
    }
    bool allowed =
        nl_owner_may_start(state, plan->spec, agent_id, NULL) &&
        (plan->verify == NULL || nl_owner_may_start(state, plan->verify, agent_id, NULL));
    return allowed ? DETAIL(OUT_OF_SCOPE) : DETAIL(DENIED);
}
