// Messages of other nodes as libraft may see them: what libraft 0.22 would take wrongly is changed
// or kept from it. Which, and what would happen: sift.c and design.md. Loop thread only.
#ifndef NODELINK_CLUSTER_RAFT_SIFT_H
#define NODELINK_CLUSTER_RAFT_SIFT_H

#include <raft.h>

#include "cluster/raft/guard.h"

// False: the message was dropped and what it held is freed.
bool nl_sift_received(struct nl_guard *guard, struct raft_message *message);
// Of a received message that libraft won't get: what it holds.
void nl_sift_free(struct raft_message *message);
// For messages that are sent, too.
void nl_sift_bound_commit(struct raft_append_entries *args);

#endif
