#include "server/jobs/selection.h"

#include <stdio.h>
#include <stdlib.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/selector/selector.h"

static const char *find_group(void *user, const char *name) {
    const Nodelink__V1__GroupSet *group = nl_state_group(user, name);
    return group != NULL ? group->selection : NULL;
}

static int parse_selector(struct nl_selector *choose, const char *text, struct nl_selector **ret,
                          char *error, size_t error_size) {
    struct nl_selector_error why;
    int rv = choose == NULL ? NL_ENOMEM : nl_selector_add(choose, text, &why);
    if (rv == NL_EINVAL) {
        nl_text_format(error, error_size, "agents '%.200s', character %zu: %s", text, why.at + 1,
                       why.text);
    } else if (rv == NL_OK && !nl_selector_adds(choose)) {
        nl_text_format(
            error, error_size,
            "agents '%.200s': the selector only excludes agents; add a term that includes some",
            text);
        rv = NL_EINVAL;
    }
    if (rv != NL_OK) {
        nl_selector_free(choose);
        choose = NULL;
    }
    *ret = choose;
    return rv;
}

int nl_selection_read(const struct nl_state *state, const char *text, struct nl_selector **ret,
                      char *error, size_t error_size) {
    struct nl_selector *choose = nl_selector_new();
    if (choose != NULL) {
        nl_selector_kept_groups(choose, find_group, (void *)(uintptr_t)state);
    }
    return parse_selector(choose, text, ret, error, error_size);
}

int nl_selection_of_group(const char *text, struct nl_selector **ret, char *error,
                          size_t error_size) {
    struct nl_selector *choose = nl_selector_new();
    if (choose != NULL) {
        nl_selector_inside_group(choose);
    }
    return parse_selector(choose, text, ret, error, error_size);
}

static struct nl_selector_agent describe_agent(const struct nl_selector *selector,
                                               const struct nl_agent *agent) {
    struct nl_selector_agent asked = {.id = agent->id,
                                      .retired = agent->tokens == 0,
                                      .facts = agent->facts,
                                      .version = agent->version};
    bool timed = nl_selector_uses_facts(selector) || nl_selector_uses_presence(selector);
    asked.now_ms = timed ? nl_clock_wall_ms() : 0;
    asked.presence =
        (struct nl_presence){.connection = (Nodelink__V1__AgentConnection)agent->connection,
                             .paused = agent->paused != NULL,
                             .ephemeral = agent->ephemeral_ms != 0,
                             .created_ms = agent->created_ms,
                             .disconnected_ms = agent->disconnected_ms};
    asked.labels = nl_agent_labels(agent, &asked.n_labels);
    return asked;
}

bool nl_selection_takes(struct nl_selector *choose, const struct nl_agent *agent) {
    const struct nl_selector_agent asked = describe_agent(choose, agent);
    return nl_selector_takes(choose, &asked);
}

bool nl_selection_needs(struct nl_selector *selector, const struct nl_agent *agent) {
    const struct nl_selector_agent asked = describe_agent(selector, agent);
    return nl_selector_needs(selector, &asked);
}

bool nl_selection_trusts(const struct nl_state *state, const struct nl_who *who,
                         const Nodelink__V1__TaskSpec *spec, struct nl_selector *choose,
                         const struct nl_agent *agent, char why[NL_SELECTOR_TRUST_WHY]) {
    if (choose == NULL ||
        (spec->secrets == NULL && !nl_access_only_as_job(state, who, agent->id, spec))) {
        return true;
    }
    const struct nl_selector_agent asked = describe_agent(choose, agent);
    return nl_selector_trusts(choose, &asked, agent->set_labels, agent->n_set_labels,
                              spec->secrets != NULL ? "secrets" : "jobs under a job-only role",
                              why);
}

int nl_selection_add(char ***list, size_t *n, char *id) {
    if ((*n & (*n - 1)) == 0) {
        char **more = realloc(*list, (*n == 0 ? 1 : 2 * *n) * sizeof *more);
        if (more == NULL) {
            return NL_ENOMEM;
        }
        *list = more;
    }
    (*list)[(*n)++] = id;
    return NL_OK;
}

void nl_selection_sort(char **list, size_t n) {
    if (n > 0) {
        qsort(list, n, sizeof *list, nl_selector_compare);
    }
}

// Treats every group as empty. Groups are shared, so they may name other users' hosts and deleted
// hosts, which must not be reported.
static const char *resolve_group_as_empty(void *user, const char *name) {
    (void)user;
    (void)name;
    return "";
}

static bool is_selected(const struct nl_state *state, struct nl_selector *selector,
                        const char *name) {
    const struct nl_agent *agent = nl_state_agent(state, name);
    return agent != NULL ? nl_selection_takes(selector, agent)
                         : nl_selector_takes(
                               selector, &(struct nl_selector_agent){.id = name, .retired = true});
}

int nl_selection_each_name(const struct nl_state *state, const char *text,
                           int (*visit)(void *user, const char *name), void *user) {
    struct nl_selector *named = nl_selector_new(), *whole = NULL;
    struct nl_selector_error error;
    if (named == NULL) {
        return NL_ENOMEM;
    }
    nl_selector_groups(named, resolve_group_as_empty, NULL);
    int rv = nl_selector_add(named, text, &error);
    if (rv == NL_OK) {
        rv = nl_selection_read(state, text, &whole, error.text, sizeof error.text);
    }
    const char *name = "";
    while (rv == NL_OK && (name = nl_selector_next_name(named, name)) != NULL) {
        rv = is_selected(state, whole, name) ? visit(user, name) : NL_OK;
    }
    nl_selector_free(named);
    nl_selector_free(whole);
    return rv;
}
