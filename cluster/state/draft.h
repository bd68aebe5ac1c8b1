// A private copy of a state's configuration, on which commands can be tried without any effect on
// the cluster. It has its own users, roles, groups, jobs, schedules and other records that are
// stored as messages. It borrows the agents and unfinished hosts, and has no nodes, tasks or runs.
//
// Every function takes the original, which may change between calls.
#ifndef NODELINK_CLUSTER_STATE_DRAFT_H
#define NODELINK_CLUSTER_STATE_DRAFT_H

#include "cluster/state/state.h"

struct nl_draft;

struct nl_draft *nl_draft_new(const struct nl_state *original);  // NULL: no memory
void nl_draft_free(struct nl_draft *draft);                      // NULL is allowed
// Returns a complete draft that shares the records that it has not changed. This is much faster
// than copying them, but the original must not change until the draft is freed. NULL: no memory.
struct nl_draft *nl_draft_borrow(const struct nl_state *original);
// Copies the next few records. 1: there are more; 0: the draft is complete; NL_ENOMEM.
int nl_draft_copy(struct nl_draft *draft, const struct nl_state *original);
// Returns the copied state for queries. It is valid until the original changes.
struct nl_state *nl_draft_state(struct nl_draft *draft, const struct nl_state *original);
// Applies a command that changes only the copied records. Errors as from nl_state_apply.
int nl_draft_apply(struct nl_draft *draft, const struct nl_state *original,
                   const Nodelink__V1__Command *command, struct nl_outcome *ret);

// Returns one step of a ConfigBatch command as a separate command, which borrows from both
// arguments.
Nodelink__V1__Command nl_config_step_command(const Nodelink__V1__Command *batch,
                                             const Nodelink__V1__ConfigStep *step);

#endif
