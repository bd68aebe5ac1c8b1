// Finds the hosts that a schedule names but cannot use.
#include <stdio.h>
#include <stdlib.h>

#include "cluster/state/failures.h"
#include "common/base/err.h"
#include "common/selector/selector.h"
#include "server/jobs/schedule_times.h"
#include "server/jobs/selection.h"

struct dropped {
    char *list[NL_FAILURE_DROPPED_MAX];
    char names[NL_FAILURE_DROPPED_MAX][NL_STATE_ID_MAX + 1];
};

static int add_if_dropped(void *user, const char *name) {
    Nodelink__V1__ScheduleFire *m = user;
    if (m->n_agents > 0 &&
        bsearch(&name, m->agents, m->n_agents, sizeof *m->agents, nl_selector_compare) != NULL) {
        return NL_OK;
    }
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
    return nl_selection_each_name(state, schedule->selection, add_if_dropped, m);
}
