// Sends each log entry to a follower once, in small messages.
//
// libraft resends all unacknowledged entries at every heartbeat while a follower is silent, and a
// follower is silent while it receives a large message. A connection delivers in order, so entries
// count as delivered here until the follower rejects a later message.
#ifndef NODELINK_CLUSTER_RAFT_FLOW_H
#define NODELINK_CLUSTER_RAFT_FLOW_H

#include "cluster/raft/guard.h"

// Sends one message. Returns 0 and reports errors through `cb`, possibly before it returns.
typedef int (*nl_flow_sender)(struct raft_io *io, struct raft_io_send *req,
                              const struct raft_message *message, raft_io_send_cb cb);

// Like raft_io.send. Messages without log entries pass unchanged.
int nl_flow_send(struct nl_guard *guard, struct raft_io_send *req,
                 const struct raft_message *message, raft_io_send_cb cb, nl_flow_sender send);
// Call for every message from a peer, before libraft sees it. `peer` may be NULL.
void nl_flow_received(struct nl_guard_peer *peer, const struct raft_message *message);

#endif
