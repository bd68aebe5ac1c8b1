#include "server/jobs/search/agent_search.h"

#include <stdio.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "server/jobs/mistakes/exclusions.h"

typedef struct nl_agent_search Search;

// Call this after testing all agents that the caller may see.
static int check_unknown_names(const struct nl_state *state, const struct nl_who *who,
                               struct nl_selector *selector, uint64_t silenced, char *error,
                               size_t error_size) {
    const struct nl_exclusion_check check = {.state = state, .who = who};
    struct nl_mistakes found = {0};
    char line[NL_MISTAKE_LINE_SIZE];
    const char *unknown;
    if ((silenced & NL_RULE_BIT(NL_RULE_UNKNOWN_EXCLUSION)) != 0) {
        nl_selector_allow_unknown_exclusions(selector);
    }
    if (nl_selector_unknown(selector, &unknown) == 0) {
        return NL_OK;
    }
    if (nl_find_unknown_exclusion(&check, selector, NULL, &found) == NL_OK && found.count > 0 &&
        nl_selector_needs_excluded(selector, unknown)) {
        nl_mistake_format(&found.items[0], line);
        nl_text_format(error, error_size, "%s. Nothing was done", line);
    } else {
        nl_text_format(error, error_size, "agent %s is not known; nothing was done", unknown);
    }
    return NL_EINVAL;
}

static int finish(Search *s, const struct nl_state *state, const struct nl_who *who) {
    int rv = check_unknown_names(state, who, s->selector, s->silenced, s->error, sizeof s->error);
    if (rv != NL_OK) {
        return rv;
    }
    if (s->ids->len > 0) {
        nl_selection_sort((char **)s->ids->pdata, s->ids->len);
        return NL_OK;
    }
    if (s->of_job != NULL) {
        nl_text_format(
            s->error, sizeof s->error,
            "no agent matches '%.200s' among '%.100s', which job %s is for; nothing was done",
            s->selection, s->job->selection, s->job->name);
    } else {
        nl_text_format(s->error, sizeof s->error, "no agent matches '%.200s'; nothing was done",
                       s->selection);
    }
    return NL_EINVAL;
}

static int search_slice(Search *s, const struct nl_state *state, const struct nl_who *who) {
    const char *last = s->last[0] != '\0' ? s->last : NULL;
    for (size_t i = 0; i < NL_AGENT_SEARCH_SLICE; i++) {
        const struct nl_agent *agent = nl_state_agent_next(state, last);
        if (agent == NULL) {
            return finish(s, state, who);
        }
        last = agent->id;
        if (!nl_access_shows(state, who, agent->id, NULL) ||
            !nl_selection_takes(s->selector, agent) ||
            (s->of_job != NULL && !nl_selection_takes(s->of_job, agent))) {
            continue;
        }
        if (!nl_selection_trusts(state, who, &s->spec, s->selector, agent, s->error) ||
            !nl_selection_trusts(state, who, &s->spec, s->of_job, agent, s->error)) {
            return NL_EPERM;
        }
        g_ptr_array_add(s->ids, g_strdup(agent->id));
    }
    snprintf(s->last, sizeof s->last, "%s", last);
    return NL_EAGAIN;
}

void nl_agent_search_continue(Search *search, const struct nl_state *state,
                              const struct nl_who *who) {
    search->result = search_slice(search, state, who);
}

static GBytes *pack_job(const Nodelink__V1__JobSet *job) {
    uint8_t *data = g_malloc(protobuf_c_message_get_packed_size(&job->base));
    return g_bytes_new_take(data, protobuf_c_message_pack(&job->base, data));
}

static bool is_same_job(const Nodelink__V1__JobSet *a, const Nodelink__V1__JobSet *b) {
    if (a == NULL || b == NULL) {
        return a == b;
    }
    g_autoptr(GBytes) first = pack_job(a);
    g_autoptr(GBytes) second = pack_job(b);
    return g_bytes_equal(first, second);
}

static int prepare(Search *s, const struct nl_state *state, const Nodelink__V1__JobSet *job,
                   const Nodelink__V1__TaskSpec *asked) {
    struct nl_mistakes rules = {0};
    if (job != NULL && (s->job = (void *)nl_message_clone(&job->base)) == NULL) {
        return NL_ENOMEM;
    }
    s->spec = *(job != NULL ? s->job->spec : asked);
    s->spec.job = asked->job;
    nl_mistakes_silence(&rules, s->spec.no_warn, s->spec.n_no_warn);
    nl_mistakes_silence(&rules, asked->no_warn, asked->n_no_warn);
    s->silenced = rules.silenced;
    int rv = nl_selection_read(state, s->selection, &s->selector, s->error, sizeof s->error);
    if (rv == NL_OK && job != NULL && job->selection[0] != '\0') {
        rv = nl_selection_read(state, s->job->selection, &s->of_job, s->error, sizeof s->error);
    }
    return rv;
}

void nl_agent_search_start(Search *search, const struct nl_state *state, const struct nl_who *who,
                           const char *selection, const Nodelink__V1__TaskSpec *asked) {
    const Nodelink__V1__JobSet *job = nl_state_job(state, asked->job);
    if (search->ids != NULL && (search->result == NL_ENOMEM || is_same_job(search->job, job))) {
        return;
    }
    nl_agent_search_close(search);
    *search = (Search){.selection = selection, .ids = g_ptr_array_new_with_free_func(g_free)};
    int rv = prepare(search, state, job, asked);
    search->result = rv == NL_OK ? search_slice(search, state, who) : rv;
}

void nl_agent_search_close(Search *search) {
    g_clear_pointer(&search->ids, g_ptr_array_unref);
    nl_selector_free(search->selector);
    nl_selector_free(search->of_job);
    if (search->job != NULL) {
        protobuf_c_message_free_unpacked(&search->job->base, NULL);
    }
}
