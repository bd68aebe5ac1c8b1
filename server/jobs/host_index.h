// An index that finds the agents that a selector may match, by name, name prefix or label. It
// speeds up requests that evaluate many selectors. The index has its own copy of the names and
// labels, so it stays valid while the state changes. Loop thread.
#ifndef NODELINK_SERVER_JOBS_HOST_INDEX_H
#define NODELINK_SERVER_JOBS_HOST_INDEX_H

#include "common/selector/selector.h"
#include "server/auth/rbac.h"

struct nl_host_index;

struct nl_host_index *nl_host_index_new(void);         // NULL: no memory
void nl_host_index_free(struct nl_host_index *index);  // NULL is allowed
// Adds the next few agents that `who` may see (NULL: all agents). 1: there are more; 0: the index
// is complete; NL_ENOMEM.
int nl_host_index_fill(struct nl_host_index *index, const struct nl_state *state,
                       const struct nl_who *who);

// Lists candidate agents: a superset of the agents that match both selectors. `other` may be NULL.
// The caller frees the array, which is sorted by strcmp and whose ids point into the index. May
// return NL_ENOMEM.
int nl_host_index_find(const struct nl_host_index *index, struct nl_selector *selector,
                       struct nl_selector *other, char ***ret, size_t *ret_n);

#endif
