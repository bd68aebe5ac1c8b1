// The Raft node's internal state, shared by node.c and status.c.
#ifndef NODELINK_CLUSTER_RAFT_NODE_OWN_H
#define NODELINK_CLUSTER_RAFT_NODE_OWN_H

#include <raft.h>
#include <stdint.h>
#include <uv.h>

#include "cluster/raft/fsm.h"
#include "cluster/raft/guard.h"
#include "cluster/raft/raft_node.h"
#include "cluster/raft/wire/transport.h"

struct nl_raft_node {
    struct nl_raft_options options;
    struct nl_raft_events events;
    void *user;
    struct raft raft;
    struct nl_guard guard;
    struct nl_fsm fsm;
    struct nl_transport *transport;
    uv_timer_t watch;
    uv_timer_t push;  // Delays sending the commit index to followers that have no waiting client.
    bool push_due;
    uv_timer_t stand;  // starts an election; libraft checks only at heartbeats
    bool stand_due;
    struct raft_transfer transfer;
    nl_raft_done transfer_done;  // NULL: no transfer in progress
    void *transfer_user;
    uint64_t wanted_snapshot;  // minimum snapshot index; 0: none wanted
    uint64_t room;             // free disk space
    uint64_t room_log_bytes;   // guard.log_bytes when `room` was set
    // Commit latencies of the entries that this node appended as the leader.
    struct nl_metrics_histogram commit_times;
    bool led;  // was the leader at the last step
    // Identifies the configuration that was last passed to on_members.
    uint64_t servers_mark;
    unsigned timers;  // number of timers not yet closed
    bool raft_closed;
    void (*closed)(void *user);
    void *closed_user;
};

#endif
