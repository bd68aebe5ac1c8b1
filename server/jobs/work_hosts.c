#include "server/jobs/work_hosts.h"

#include <stdlib.h>

#include "common/base/err.h"
#include "common/proto/plan.h"
#include "server/jobs/selection.h"

typedef Nodelink__V1__TaskSpec Spec;
typedef bool (*visit_fn)(void *user, const struct nl_plan_host *host);

// ---- plans -------------------------------------------------------------------

bool nl_plan_each_host(const Nodelink__V1__RunPlan *plan, visit_fn visit, void *user) {
    for (struct nl_plan_command c = {.plan = plan}; nl_plan_next_command(&c);) {
        // A hook without a host of its own shares that of the other one, or uses one of the agents.
        Spec spec = *c.spec;
        bool is_batch_hook = c.is_hook && c.spec != c.part->check;
        if (is_batch_hook && spec.agent_id[0] == '\0') {
            const Spec *other = c.spec == c.part->before ? c.part->after : c.part->before;
            spec.agent_id = other != NULL ? other->agent_id : spec.agent_id;
        }
        bool named = c.is_hook && spec.agent_id[0] != '\0';
        for (size_t i = 0; i < (named ? 1 : c.part->n_agents); i++) {
            const struct nl_plan_host host = {named ? spec.agent_id : c.part->agents[i], c.spec,
                                              c.is_main, is_batch_hook};
            if (!visit(user, &host)) {
                return false;
            }
        }
    }
    return true;
}

const struct nl_agent *nl_work_agent(const struct nl_state *state, const char *id,
                                     uint64_t last_serial) {
    const struct nl_agent *agent = nl_state_agent(state, id);
    if (agent == NULL || agent->connection == NL_AGENT_DELETED || agent->serial > last_serial) {
        return NULL;
    }
    return agent;
}

const struct nl_agent *nl_run_agent(const struct nl_state *state, const struct nl_run *run,
                                    const char *id) {
    if (run->scope != NULL) {
        return nl_work_agent(state, id, run->scope->last_serial);
    }
    // Runs and agents from before feature version 16 have no serial numbers.
    const struct nl_agent *agent = nl_work_agent(state, id, 0);
    return agent != NULL && agent->created_ms <= run->created_ms ? agent : NULL;
}

// ---- selectors ---------------------------------------------------------------

static bool can_match(struct nl_selector *selector, const struct nl_agent *agent) {
    struct nl_selector_agent host = {.id = agent->id, .retired = agent->tokens == 0};
    host.labels = nl_agent_labels(agent, &host.n_labels);
    return selector == NULL || nl_selector_takes(selector, &host) ||
           nl_selector_lacks_facts(selector, &host);
}

static int add_if_matching(struct nl_selector *const selectors[2], const struct nl_agent *agent,
                           struct nl_work_hosts *hosts) {
    hosts->examined++;
    if (agent == NULL || agent->connection == NL_AGENT_DELETED || !can_match(selectors[0], agent) ||
        !can_match(selectors[1], agent)) {
        return NL_OK;
    }
    return nl_selection_add(&hosts->ids, &hosts->n, agent->id);
}

static int search_all_agents(const struct nl_state *state, struct nl_selector *const selectors[2],
                             struct nl_work_hosts *ret) {
    const struct nl_agent *agent = nl_state_agent_next(state, NULL);
    int rv = NL_OK;
    for (; rv == NL_OK && agent != NULL; agent = nl_state_agent_after(state, agent)) {
        rv = add_if_matching(selectors, agent, ret);
    }
    return rv;
}

static int read_selectors(const struct nl_state *state, const char *selector, const char *other,
                          struct nl_selector *ret[2]) {
    char ignored[128];
    int rv = nl_selection_read(state, selector, &ret[0], ignored, sizeof ignored);
    if (rv == NL_OK && other[0] != '\0') {
        rv = nl_selection_read(state, other, &ret[1], ignored, sizeof ignored);
    }
    return rv;
}

static int select_slice(const struct nl_state *state, struct nl_work_search *search,
                        const char *selector, const char *other, struct nl_work_hosts *ret) {
    struct nl_selector *selectors[2] = {NULL, NULL};
    *ret = (struct nl_work_hosts){0};
    int rv = read_selectors(state, selector, other, selectors);
    if (rv == NL_OK && search->index == NULL) {
        rv = search_all_agents(state, selectors, ret);
    } else if (rv == NL_OK && search->candidates == NULL) {
        rv = nl_host_index_find(search->index, selectors[0], selectors[1], &search->candidates,
                                &search->n);
    }
    while (rv == NL_OK && search->next < search->n && ret->examined < search->slice) {
        rv = add_if_matching(selectors, nl_state_agent(state, search->candidates[search->next++]),
                             ret);
    }
    nl_selector_free(selectors[0]);
    nl_selector_free(selectors[1]);
    return rv;
}

int nl_work_select(const struct nl_state *state, const struct nl_host_index *index,
                   const char *selector, const char *other, struct nl_work_hosts *ret) {
    struct nl_work_search search = {.index = index, .slice = SIZE_MAX};
    int rv = select_slice(state, &search, selector, other, ret);
    free((void *)search.candidates);
    return rv;
}

// Removes the hosts on which no step of the job can run. A step that is missing or has an invalid
// selector excludes none.
static int keep_step_hosts(const struct nl_state *state, const Nodelink__V1__RunPlan *rules,
                           struct nl_work_hosts *hosts) {
    size_t kept = 0;
    for (size_t i = 0; i < rules->n_steps; i++) {
        const Nodelink__V1__JobSet *step = nl_state_job(state, rules->steps[i]);
        struct nl_selector *selector = NULL;
        char ignored[128];
        if (step != NULL && step->selection[0] != '\0' &&
            nl_selection_read(state, step->selection, &selector, ignored, sizeof ignored) ==
                NL_ENOMEM) {
            return NL_ENOMEM;
        }
        hosts->examined += hosts->n - kept;
        for (size_t k = kept; k < hosts->n; k++) {
            char *id = hosts->ids[k];
            if (can_match(selector, nl_state_agent(state, id))) {
                hosts->ids[k] = hosts->ids[kept];
                hosts->ids[kept++] = id;
            }
        }
        nl_selector_free(selector);
    }
    hosts->n = kept;
    return NL_OK;
}

int nl_work_of_schedule(const struct nl_state *state, const struct nl_host_index *index,
                        const Nodelink__V1__Schedule *schedule, struct nl_work_hosts *ret) {
    struct nl_work_search search = {.index = index, .slice = SIZE_MAX};
    int rv = nl_work_slice_of_schedule(state, &search, schedule, ret);
    free((void *)search.candidates);
    return rv;
}

int nl_work_slice_of_schedule(const struct nl_state *state, struct nl_work_search *search,
                              const Nodelink__V1__Schedule *schedule, struct nl_work_hosts *ret) {
    const Spec *spec = schedule->plan->spec;
    const Nodelink__V1__JobSet *job = nl_state_job(state, spec->job);
    int rv =
        select_slice(state, search, schedule->selection, job != NULL ? job->selection : "", ret);
    if (rv == NL_OK && job != NULL && nl_job_has_steps(job)) {
        rv = keep_step_hosts(state, job->rollout, ret);
    }
    if (rv != NL_OK || spec->submitted_by[0] == '\0') {
        return rv;
    }
    const Nodelink__V1__User *owner = nl_state_owner(state, spec);
    size_t kept = 0;
    for (size_t i = 0; owner != NULL && i < ret->n; i++) {
        const struct nl_wish wish = {.verb = nl_access_verb(spec), .agent = ret->ids[i]};
        if (nl_user_role_for(state, owner, &wish) != NULL) {
            ret->ids[kept++] = ret->ids[i];
        }
    }
    ret->is_stopped = kept == 0;
    if (kept > 0) {
        ret->n = kept;
    }
    return NL_OK;
}
