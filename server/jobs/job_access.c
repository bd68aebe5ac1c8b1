#include "server/jobs/job_access.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "server/jobs/selection.h"
#include "server/jobs/work_hosts.h"

// Returns whether at least one of the user's roles allows the request, and every such role does so
// only through its host labels. A role that names the job or its command gives false, because an
// administrator has then chosen to share the job.
static bool depends_on_labels(const struct nl_state *state, const Nodelink__V1__User *user,
                              const struct nl_wish *wish) {
    bool allowed = false;
    for (size_t i = 0; i < user->n_roles; i++) {
        const Nodelink__V1__Role *role = nl_state_role(state, user->roles[i]);
        if (role == NULL || nl_role_lacks(state, role, wish) != NL_LACK_NOTHING) {
            continue;
        }
        if (role->n_labels == 0 || role->n_jobs > 0 || role->n_argv > 0) {
            return false;
        }
        allowed = true;
    }
    return allowed;
}

struct search {
    const struct nl_state *state;
    const Nodelink__V1__User *user;
    struct nl_wish wish;
    struct nl_selector *selector;
};

// Returns whether the job's selector matches the agent and the user may run the job there. Labels
// that a host declares itself count, because such a host receives the job's next run anyway.
static bool is_usable_job_host(struct search *s, const struct nl_agent *agent) {
    s->wish.agent = agent->id;
    return nl_selection_takes(s->selector, agent) &&
           nl_user_role_for(s->state, s->user, &s->wish) != NULL;
}

static bool has_usable_job_host(struct search *s, const struct nl_host_index *index) {
    const struct nl_agent *agent = NULL;
    char **ids = NULL;
    size_t n = 0;
    bool found = false;
    if (index == NULL) {
        while (!found && (agent = nl_state_agent_after(s->state, agent)) != NULL) {
            found = is_usable_job_host(s, agent);
        }
    } else if (nl_host_index_find(index, s->selector, NULL, &ids, &n) == NL_OK) {
        for (size_t i = 0; !found && i < n; i++) {
            agent = nl_state_agent(s->state, ids[i]);
            found = agent != NULL && is_usable_job_host(s, agent);
        }
    }
    free((void *)ids);
    return found;
}

bool nl_job_is_hidden(const struct nl_state *state, const struct nl_who *who,
                      const Nodelink__V1__JobSet *job, const struct nl_host_index *index,
                      char why[NL_SAVED_JOB_WHY]) {
    const Nodelink__V1__AccessRecord *record =
        who->kind == NL_WHO_USER ? nl_state_access(state, NL_ACCESS_USER, who->user) : NULL;
    if (record == NULL || job == NULL || job->selection[0] == '\0') {
        return false;
    }
    Nodelink__V1__TaskSpec spec = *job->spec;
    spec.job = job->name;
    spec.submitted_by = nl_message_text(NULL);
    const struct nl_wish sees_all = {.verb = "view", .agent = "", .about = &spec};
    struct search s = {state, record->user, {.verb = "run", .spec = &spec}, NULL};
    if (nl_user_role_for(state, s.user, &sees_all) != NULL ||
        !depends_on_labels(state, s.user, &s.wish)) {
        return false;
    }
    char ignored[NL_SAVED_JOB_WHY];
    bool found =
        nl_selection_read(state, job->selection, &s.selector, ignored, sizeof ignored) == NL_OK &&
        has_usable_job_host(&s, index);
    nl_selector_free(s.selector);
    if (!found && why != NULL) {
        snprintf(why, NL_SAVED_JOB_WHY,
                 "not allowed: job %s is not for any host that %s may use; ask an "
                 "administrator to add the job to your role",
                 job->name, who->user);
    }
    return !found;
}

// ---- locks -------------------------------------------------------------------

static bool is_job_host(void *user, const struct nl_plan_host *host) {
    struct search *s = user;
    const struct nl_agent *agent = nl_work_agent(s->state, host->agent, UINT64_MAX);
    return agent == NULL || nl_selection_takes(s->selector, agent);
}

static bool may_share_lock(const struct nl_state *state, const Nodelink__V1__User *user,
                           const Nodelink__V1__JobSet *job, const Nodelink__V1__RunPlan *plan) {
    Nodelink__V1__TaskSpec spec = *job->spec;
    spec.job = job->name;
    const struct nl_wish stops_all = {.verb = "cancel", .agent = ""};
    const struct nl_wish runs_job = {
        .verb = "run", .agent = job->selection[0] != '\0' ? "" : NULL, .spec = &spec};
    if (strcmp(plan->spec->job, job->name) == 0 ||
        nl_user_role_for(state, user, &stops_all) != NULL ||
        nl_user_role_for(state, user, &runs_job) != NULL) {
        return true;
    }
    struct search s = {state, user, runs_job, NULL};
    char ignored[NL_SAVED_JOB_WHY];
    bool shares =
        job->selection[0] != '\0' &&
        nl_selection_read(state, job->selection, &s.selector, ignored, sizeof ignored) == NL_OK &&
        (nl_plan_each_host(plan, is_job_host, &s) || has_usable_job_host(&s, NULL));
    nl_selector_free(s.selector);
    return shares;
}

bool nl_job_reserves_lock(const struct nl_state *state, const struct nl_who *who,
                          const Nodelink__V1__RunPlan *plan, char why[NL_SAVED_JOB_WHY]) {
    const Nodelink__V1__AccessRecord *record =
        who->kind == NL_WHO_USER ? nl_state_access(state, NL_ACCESS_USER, who->user) : NULL;
    if (record == NULL || plan->lock[0] == '\0') {
        return false;
    }
    bool reserved = false;
    const Nodelink__V1__JobSet *job = nl_state_job_next(state, NULL);
    for (; job != NULL; job = nl_state_job_next(state, job->name)) {
        if (job->rollout == NULL || strcmp(job->rollout->lock, plan->lock) != 0) {
            continue;
        }
        if (may_share_lock(state, record->user, job, plan)) {
            return false;
        }
        reserved = true;
    }
    if (reserved) {
        nl_text_format(why, NL_SAVED_JOB_WHY,
                       "not allowed: lock %.100s belongs to a saved job that %.100s may not run; "
                       "choose another name for the lock",
                       plan->lock, who->user);
    }
    return reserved;
}
