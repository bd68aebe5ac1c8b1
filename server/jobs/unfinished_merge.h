// Returns the unfinished-host records of several agents, sorted by key. The cost depends on the
// number of agents and of records taken, but not on the number of records left. The state must not
// change meanwhile. Loop thread.
#ifndef NODELINK_SERVER_JOBS_UNFINISHED_MERGE_H
#define NODELINK_SERVER_JOBS_UNFINISHED_MERGE_H

#include <glib.h>

#include "cluster/state/runs/unfinished_index.h"

// Initialize it with {.state = STATE}.
struct nl_unfinished_merge {
    const struct nl_state *state;
    // Private.
    GArray *heap;
    const Nodelink__V1__UnfinishedHost *last;
};

// Add all cursors before taking the first record.
void nl_unfinished_merge_add(struct nl_unfinished_merge *merge, struct nl_unfinished_cursor cursor);
// Returns each record once, even if several cursors have it, and then NULL.
const Nodelink__V1__UnfinishedHost *nl_unfinished_merge_next(struct nl_unfinished_merge *merge);
void nl_unfinished_merge_close(struct nl_unfinished_merge *merge);

#endif
