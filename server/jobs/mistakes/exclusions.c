#include "server/jobs/mistakes/exclusions.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/mistakes/exclusion.h"
#include "server/jobs/selection.h"

typedef struct nl_exclusion_check Check;

static bool is_known(const Check *check, const char *name) {
    const struct nl_agent *agent = nl_state_agent(check->state, name);
    return agent != NULL && agent->connection != NL_AGENT_DELETED &&
           nl_access_shows(check->state, check->who, name, NULL);
}

struct search {
    const Check *check;
    struct nl_selector *selector;
    struct nl_name_guess guess;
    bool has_hosts;
};

// The host that was meant is among those that the selector still matches. Returns false if no more
// agents are needed.
static bool consider_agent(struct search *s, const struct nl_agent *agent) {
    if (agent == NULL || !nl_selection_takes(s->selector, agent) ||
        !is_known(s->check, agent->id)) {
        return true;
    }
    s->has_hosts = true;
    if (s->check->brief) {
        return false;
    }
    size_t n_labels;
    Nodelink__V1__Label *const *labels = nl_agent_labels(agent, &n_labels);
    nl_name_guess_add(&s->guess, agent->id, labels, n_labels);
    return true;
}

static int consider_agents(struct search *s) {
    const struct nl_state *state = s->check->state;
    if (s->check->index == NULL) {
        const struct nl_agent *agent = nl_state_agent_next(state, NULL);
        while (agent != NULL && consider_agent(s, agent)) {
            agent = nl_state_agent_after(state, agent);
        }
        return NL_OK;
    }
    char **ids = NULL;
    size_t n = 0, i = 0;
    int rv = nl_host_index_find(s->check->index, s->selector, NULL, &ids, &n);
    while (i < n && consider_agent(s, nl_state_agent(state, ids[i]))) {
        i++;
    }
    free((void *)ids);
    return rv;
}

int nl_find_unknown_exclusion(const Check *check, struct nl_selector *selector,
                              struct nl_selector *old, struct nl_mistakes *found) {
    struct search s = {.check = check, .selector = selector};
    size_t n = 0;
    bool stored = true;
    for (const char *name = ""; (name = nl_selector_next_name(selector, name)) != NULL;) {
        if (!nl_selector_needs_excluded(selector, name) || is_known(check, name)) {
            continue;
        }
        bool is_new = old == NULL || !nl_selector_needs_excluded(old, name);
        if (n++ == 0 || (stored && is_new)) {
            s.guess.name = name;
            stored = !is_new;
        }
    }
    int rv = n > 0 ? consider_agents(&s) : NL_OK;
    if (rv != NL_OK || !s.has_hosts) {
        return rv;
    }
    struct nl_mistakes own = {.silenced = found->silenced};
    s.guess.is_group = nl_state_group(check->state, s.guess.name) != NULL;
    nl_mistakes_of_exclusion(&s.guess, n - 1, &own);
    size_t at = found->count;
    nl_mistakes_add_stored(found, &own);
    if (found->count > at) {
        found->items[at].stored = stored;
    }
    return NL_OK;
}

// ---- definitions ---------------------------------------------------------------

// Either text is NULL if there is no such definition.
struct texts {
    const char *now, *old;
};

static struct texts get_selectors(const struct nl_state *state, const Nodelink__V1__Command *c,
                                  struct nl_mistakes *found) {
    if (c->body_case == NODELINK__V1__COMMAND__BODY_GROUP_SET) {
        const Nodelink__V1__GroupSet *now = c->group_set, *old = nl_state_group(state, now->name);
        nl_mistakes_silence(found, now->no_warn, now->n_no_warn);
        return (struct texts){now->selection, old != NULL ? old->selection : NULL};
    }
    if (c->body_case == NODELINK__V1__COMMAND__BODY_JOB_SET && c->job_set->spec != NULL) {
        const Nodelink__V1__JobSet *now = c->job_set, *old = nl_state_job(state, now->name);
        nl_mistakes_silence(found, now->spec->no_warn, now->spec->n_no_warn);
        if (now->rollout != NULL && now->rollout->n_steps > 0) {
            return (struct texts){now->selection, now->selection};  // it cannot have `no_warn`
        }
        return (struct texts){now->selection, old != NULL ? old->selection : NULL};
    }
    if (c->body_case == NODELINK__V1__COMMAND__BODY_SCHEDULE_SET) {
        const Nodelink__V1__Schedule *now = c->schedule_set->schedule;
        const Nodelink__V1__ScheduleRecord *old = nl_state_schedule(state, now->name);
        nl_mistakes_silence(found, now->plan->spec->no_warn, now->plan->spec->n_no_warn);
        return (struct texts){now->selection, old != NULL ? old->schedule->selection : NULL};
    }
    if (c->body_case == NODELINK__V1__COMMAND__BODY_NOTIFY_TARGET_SET) {
        const char *text = c->notify_target_set->target->selection;
        return (struct texts){text, text};  // a target has no `no_warn`, so it is never refused
    }
    return (struct texts){0};
}

int nl_find_saved_exclusion(const Check *check, const Nodelink__V1__Command *command,
                            struct nl_mistakes *found) {
    struct texts texts = get_selectors(check->state, command, found);
    struct nl_selector *now = NULL, *old = NULL;
    char ignored[1];
    if (texts.now == NULL || strchr(texts.now, '!') == NULL ||
        (found->silenced & NL_RULE_BIT(NL_RULE_UNKNOWN_EXCLUSION)) != 0) {
        return NL_OK;
    }
    // An invalid selector is reported when the definition is validated.
    int rv = nl_selection_read(check->state, texts.now, &now, ignored, sizeof ignored);
    if (rv == NL_OK && texts.old != NULL) {
        rv = nl_selection_read(check->state, texts.old, &old, ignored, sizeof ignored);
    }
    if (now != NULL && rv != NL_ENOMEM) {
        rv = nl_find_unknown_exclusion(check, now, old, found);
    }
    nl_selector_free(now);
    nl_selector_free(old);
    return rv == NL_ENOMEM ? rv : NL_OK;
}
