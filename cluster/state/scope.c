// The rule for hosts, applied whenever work starts: the agent must be the host that the run was
// created for, and must still match the selectors of the run and of its saved job.
//
// Terms about host facts and agent states count as matching. They change by themselves, or by the
// command.

#include <stdio.h>

#include "cluster/state/planted.h"
#include "cluster/state/run_internal.h"
#include "common/proto/run_marks.h"
#include "common/proto/runs.h"
#include "common/selector/selector.h"

typedef Nodelink__V1__TaskSpec Spec;

// ---- selectors ---------------------------------------------------------------

static void clear_entry(struct nl_scope_entry *entry) {
    free(entry->text);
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

// Valid until the next call. NULL: the text is not valid, or there is no memory.
static struct nl_selector *parse(const struct nl_state *of, const char *text) {
    struct nl_state *state = (struct nl_state *)(uintptr_t)of;  // only its cache changes
    struct nl_scopes *scopes = &state->scopes;
    for (size_t i = 0; i < NL_SCOPES_CACHED; i++) {
        if (scopes->entries[i].text != NULL && strcmp(scopes->entries[i].text, text) == 0) {
            return scopes->entries[i].selector;
        }
    }
    struct nl_scope_entry *entry = &scopes->entries[scopes->next++ % NL_SCOPES_CACHED];
    struct nl_selector_error ignored;
    clear_entry(entry);
    entry->selector = nl_selector_new();
    int rv = entry->selector != NULL ? nl_text_copy(text, &entry->text) : NL_ENOMEM;
    if (rv == NL_OK) {
        nl_selector_kept_groups(entry->selector, find_group, state);
        rv = nl_selector_add(entry->selector, text, &ignored);
    }
    // With --all, --label or --hosts-from, a run's selector may only exclude or narrow.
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

// Secrets, and jobs under a job-only role, need a match by name or by cluster-assigned labels.
static bool needs_trust(const struct nl_state *state, const Spec *spec, const char *agent) {
    Spec plain = *spec;
    plain.job = (char *)protobuf_c_empty_string;
    return (spec->secrets != NULL && !NL_PLANTED_DEFECT("secret-trusts-own-label")) ||
           (spec->job[0] != '\0' && !nl_owner_may_start(state, &plain, agent, NULL));
}

static bool matches(const struct nl_state *state, const char *text, const Spec *spec,
                    const struct nl_agent *agent) {
    if (text[0] == '\0') {
        return true;
    }
    struct nl_selector *selector = parse(state, text);
    struct nl_selector_agent host = {.id = agent->id};
    host.labels = nl_agent_labels(agent, &host.n_labels);
    if (selector == NULL ||
        !(nl_selector_takes(selector, &host) || nl_selector_lacks_facts(selector, &host))) {
        return false;
    }
    host.labels = agent->set_labels;
    host.n_labels = agent->n_set_labels;
    return !needs_trust(state, spec, agent->id) || nl_selector_takes(selector, &host);
}

// ---- a new run ---------------------------------------------------------------

// Names alone cannot stop matching.
static bool can_change(const char *selector) {
    return strpbrk(selector, "=@") != NULL;
}

// RunPlan.what is free text, and may use groups that only the client knows.
static bool describes_hosts(const struct nl_state *state, const Nodelink__V1__RunPlan *plan) {
    bool all = can_change(plan->what);
    for (size_t i = 0; all && i < plan->n_agents; i++) {
        const struct nl_agent_rec *rec = nl_agent_present(state, plan->agents[i]);
        all = rec == NULL || matches(state, plan->what, plan->spec, &rec->agent);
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
        scope.selector = can_change(selection) ? selection : scope.selector;
        scope.dropped_count = m->dropped_count;
        scope.dropped = m->dropped;
        scope.n_dropped = m->n_dropped;
    } else if (retried != NULL && retried->scope != NULL &&
               !NL_PLANTED_DEFECT("retry-forgets-scope")) {
        scope.last_serial = retried->scope->last_serial;
        scope.selector = retried->scope->selector;
    } else if (describes_hosts(a->state, plan)) {
        scope.selector = plan->what;
    }
    return scope;
}

static bool was_ephemeral(const struct nl_run *run, size_t i) {
    return run->scope != NULL && i / 8 < run->scope->ephemeral.len &&
           (run->scope->ephemeral.data[i / 8] >> i % 8 & 1) != 0;
}

static int by_name(const void *a, const void *b) {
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
        qsort((void *)names, *ret_n, sizeof *names, by_name);
    }
    return names;
}

// A retry may name hosts that have been deleted, of which only the retried run knows.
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
                                sizeof *earlier, by_name) != NULL;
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

// A run's check may be on any host. The command may change its own host's labels, and that host
// must still be verified, but gets no more secrets.
static bool is_exempt(const struct nl_run *run, uint32_t place, const Spec *spec) {
    if (place == 0 || place > run->plan->n_agents || run->details == NULL) {
        return place == 0;
    }
    uint8_t phase = run->details[place - 1];
    return phase >= DETAIL(BOOT_DUE) && phase <= DETAIL(VERIFYING) && spec->secrets == NULL;
}

Nodelink__V1__RunDetail nl_host_problem(const struct nl_state *state, const struct nl_run *run,
                                        uint32_t place, const Spec *spec, const char *agent_id) {
    static const Nodelink__V1__RunScope OLDER = NODELINK__V1__RUN_SCOPE__INIT;
    const Nodelink__V1__RunScope *scope = run != NULL && run->scope != NULL ? run->scope : &OLDER;
    const struct nl_agent_rec *rec = nl_agent_present(state, agent_id);
    if (rec == NULL || !nl_state_has_plans(state)) {
        return DETAIL(NONE);  // the caller reports a missing agent
    }
    if (run != NULL && rec->agent.serial > scope->last_serial &&
        !NL_PLANTED_DEFECT("name-is-identity")) {
        return DETAIL(REPLACED);
    }
    if (run != NULL && is_exempt(run, place, spec)) {
        return DETAIL(NONE);
    }
    const Nodelink__V1__JobSet *job = nl_state_job(state, spec->job);
    bool in_job = job == NULL || matches(state, job->selection, spec, &rec->agent) ||
                  NL_PLANTED_DEFECT("job-scope-unchecked");
    bool in_run = matches(state, scope->selector, spec, &rec->agent) ||
                  NL_PLANTED_DEFECT("run-scope-unchecked");
    return in_job && in_run ? DETAIL(NONE) : DETAIL(OUT_OF_SCOPE);
}

static bool allows(Nodelink__V1__RunDetail problem, char why[NL_RIGHTS_WHY]) {
    if (problem != DETAIL(NONE) && why != NULL) {
        snprintf(why, NL_RIGHTS_WHY, "%s",
                 nl_run_mark_note(NODELINK__V1__RUN_MARK__RUN_UNREACHED, problem));
    }
    return problem == DETAIL(NONE);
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
    Nodelink__V1__RunDetail problem = nl_host_problem(state, nl_state_run(state, spec->run),
                                                      spec->run_place, spec, spec->agent_id);
    return allows(problem, why);
}

bool nl_keyed_task_may_start(const struct nl_state *state, const struct nl_task *task,
                             char why[NL_RIGHTS_WHY]) {
    Nodelink__V1__RunDetail problem = DETAIL(NONE);
    const struct nl_run *run = NULL;
    while (nl_is_keyed_task_id(task->id) && (run = nl_state_run_open_next(state, run)) != NULL) {
        uint32_t place = nl_run_keyed_place(state, run, task);
        if (place == 0) {
            continue;
        }
        problem = nl_host_problem(state, run, place, task->spec, task->spec->agent_id);
        if (problem == DETAIL(NONE)) {
            break;
        }
    }
    return allows(problem, why);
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
