// Caches the agents that each schedule selects while a sequence of changes is checked. Schedules
// with the same selectors and the same relevant roles share one result, so a thousand schedules for
// "*" examine each agent only once. Loop thread.
#ifndef NODELINK_SERVER_CONTROL_CONFIG_HOST_SETS_H
#define NODELINK_SERVER_CONTROL_CONFIG_HOST_SETS_H

#include <jansson.h>

#include "server/jobs/schedule_times.h"

struct nl_host_set {
    char **ids;  // sorted by strcmp; the strings belong to the host index
    size_t n;
    uint64_t digest;  // equal for equal sets of one index
    size_t id_bytes;  // the sum of the ids' lengths
    char *error;      // why the schedule has no agents; or NULL
};

// A cache that is valid for one version of the groups and roles. Initialize every field except
// `index` to zero.
struct nl_host_sets {
    const struct nl_host_index *index;
    // Private.
    json_t *positions;   // cache key -> position in `sets`
    struct nl_buf sets;  // array of struct nl_host_set
    size_t bytes;
    char *searched_key;  // of the set that `search` has not completed yet, or NULL
    struct nl_host_search search;
};
// Clears the cache. Call this after a change to groups or roles, and to free the cache after use.
void nl_host_sets_clear(struct nl_host_sets *sets);

// Sets the digest and the size of the ids.
void nl_host_set_summarize(struct nl_host_set *set);

// A cached version of nl_schedule_agents, for a schedule whose owner exists. *ret is valid until
// the next call. Returns 1 if the set is large and not complete yet; repeat the call then. May
// return NL_ENOMEM.
int nl_host_sets_get(struct nl_host_sets *sets, const struct nl_state *state,
                     const Nodelink__V1__Schedule *schedule, struct nl_host_set *ret);

#endif
