// Finds the hosts that a schedule names but cannot use.
#include <stdio.h>
#include <stdlib.h>

#include "cluster/state/failures.h"
#include "common/base/err.h"
#include "server/jobs/schedule_times.h"
#include "server/jobs/selection.h"

struct dropped {
    char *list[NL_FAILURE_DROPPED_MAX];
    char names[NL_FAILURE_DROPPED_MAX][NL_STATE_ID_MAX + 1];
};

// Treats every group as empty. Groups are shared, so they may name other users' hosts and deleted
// hosts, which must not be reported as dropped.
static const char *resolve_group_as_empty(void *user, const char *name) {
    (void)user;
    (void)name;
    return "";
}

static int compare_natural_order(const void *a, const void *b) {
    return nl_selector_order(*(char *const *)a, *(char *const *)b);
}

static bool is_selected(const struct nl_state *state, struct nl_selector *selector,
                        const char *name) {
    const struct nl_agent *agent = nl_state_agent(state, name);
    return agent != NULL ? nl_selection_takes(selector, agent)
                         : nl_selector_takes(
                               selector, &(struct nl_selector_agent){.id = name, .retired = true});
}

static int add_dropped_host(Nodelink__V1__ScheduleFire *m, const char *name) {
    struct dropped *dropped = m->dropped != NULL ? (void *)m->dropped : malloc(sizeof *dropped);
    if (dropped == NULL) {
        return NL_ENOMEM;
    }
    m->dropped = dropped->list;
    if (m->dropped_count++ < NL_FAILURE_DROPPED_MAX) {
        snprintf(dropped->names[m->n_dropped], sizeof *dropped->names, "%s", name);
        dropped->list[m->n_dropped] = dropped->names[m->n_dropped];
        m->n_dropped++;
    }
    return NL_OK;
}

int nl_schedule_dropped(const struct nl_state *state, const Nodelink__V1__Schedule *schedule,
                        Nodelink__V1__ScheduleFire *m) {
    struct nl_selector *named = nl_selector_new(), *whole = NULL;
    struct nl_selector_error error;
    if (named == NULL) {
        return NL_ENOMEM;
    }
    nl_selector_groups(named, resolve_group_as_empty, NULL);
    int rv = nl_selector_add(named, schedule->selection, &error);
    if (rv == NL_OK) {
        rv = nl_selection_read(state, schedule->selection, &whole, error.text, sizeof error.text);
    }
    const char *name = "";
    while (rv == NL_OK && (name = nl_selector_next_name(named, name)) != NULL) {
        bool used = m->n_agents > 0 && bsearch(&name, m->agents, m->n_agents, sizeof *m->agents,
                                               compare_natural_order) != NULL;
        rv = !used && is_selected(state, whole, name) ? add_dropped_host(m, name) : NL_OK;
    }
    nl_selector_free(named);
    nl_selector_free(whole);
    return rv;
}
