// After pruning or a restore, a new task or run can take the id of an earlier one. A reader must
// not mistake it for the one that it was following. Any thread.
#ifndef NODELINK_COMMON_PROTO_REUSED_ID_H
#define NODELINK_COMMON_PROTO_REUSED_ID_H

#include <stdint.h>

#define NL_TASK_ID_REUSED "the task was pruned or lost in a restore, and a new task has its id"
#define NL_RUN_ID_REUSED "the run was pruned or lost in a restore, and a new run has its id"

// Compares the creation time that the reader last saw with the current one. A correction of the
// cluster's clock can move a creation time back, but never forward.
static inline bool nl_id_is_reused(uint64_t seen_created_ms, uint64_t created_ms) {
    return created_ms > seen_created_ms;
}

#endif
