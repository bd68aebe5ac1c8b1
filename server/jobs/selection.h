// Evaluates selectors (common/selector) against the cluster's groups, agents and jobs. It reads the
// wall clock for an agent's uptime, and is otherwise pure.
#ifndef NODELINK_SERVER_JOBS_SELECTION_H
#define NODELINK_SERVER_JOBS_SELECTION_H

#include <stddef.h>

#include "cluster/state/state.h"
#include "common/selector/selector.h"
#include "common/selector/trust.h"
#include "server/auth/rbac.h"

// Parses a selector. Free *ret with nl_selector_free. Returns NL_EINVAL with a message, or
// NL_ENOMEM.
int nl_selection_read(const struct nl_state *state, const char *text, struct nl_selector **ret,
                      char *error, size_t error_size);
// Like nl_selection_read, for a group's own selector, which cannot refer to other groups.
int nl_selection_of_group(const char *text, struct nl_selector **ret, char *error,
                          size_t error_size);
bool nl_selection_takes(struct nl_selector *choose, const struct nl_agent *agent);
bool nl_selection_needs(struct nl_selector *selector, const struct nl_agent *agent);
// Returns whether `who` may send this spec to an agent that the selector `choose` (may be NULL)
// matches. A host can declare any label itself. A spec with secrets, or a job from a user who may
// run only jobs, therefore requires a match by name or by labels that the cluster assigned.
bool nl_selection_trusts(const struct nl_state *state, const struct nl_who *who,
                         const Nodelink__V1__TaskSpec *spec, struct nl_selector *choose,
                         const struct nl_agent *agent, char why[NL_SELECTOR_TRUST_WHY]);

// Calls `visit` for each host that the selector names outside groups and does not exclude, even if
// no such agent exists. Returns the first error: that of `visit`, NL_EINVAL or NL_ENOMEM.
int nl_selection_each_name(const struct nl_state *state, const char *text,
                           int (*visit)(void *user, const char *name), void *user);

// Appends to an array that the caller owns and that starts as NULL and 0. NL_ENOMEM.
int nl_selection_add(char ***list, size_t *n, char *id);
void nl_selection_sort(char **list, size_t n);  // natural order: a2 before a10

#endif
