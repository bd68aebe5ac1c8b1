// Tracks the followers that catch up from a snapshot.
//
// Such a follower needs the log that follows its snapshot. If the leader compacted that log
// meanwhile, it would have to send another snapshot, and under constant load the follower would
// never catch up.
#ifndef NODELINK_CLUSTER_RAFT_CATCH_UP_H
#define NODELINK_CLUSTER_RAFT_CATCH_UP_H

#include <raft.h>

#include "cluster/raft/guard.h"

// Returns true while a new snapshot would remove log entries that a catching-up follower needs.
// Call this after each Raft step.
bool nl_catch_up_needs_log(struct raft *raft, struct nl_guard *guard);

#endif
