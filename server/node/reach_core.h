// Decides whether streams can use another node. Pure: reach.c supplies the observations.
#ifndef NODELINK_SERVER_NODE_REACH_CORE_H
#define NODELINK_SERVER_NODE_REACH_CORE_H

#include <stdint.h>

enum nl_reach_state {
    NL_REACH_OK,
    // The node does not answer. If it has failed, its agents are about to move, so streams wait.
    NL_REACH_SILENT,
    // The node does not answer this node, and waiting will not help. Streams must use another node.
    NL_REACH_BLOCKED,
};

struct nl_reach_sample {
    bool unanswered;   // its peer link has stopped answering
    bool gone;         // nl_cluster_peer_status.gone
    bool unconnected;  // a stream needs a connection to it, and there is none
};

struct nl_reach_core {
    enum nl_reach_state state;
    uint64_t unanswered_ms, cut_ms, unconnected_ms;  // cut: unanswered, but not gone
};

// Accounts for `tick_ms` of time in which `sample` applied. Returns whether the state changed.
bool nl_reach_core_tick(struct nl_reach_core *core, struct nl_reach_sample sample, uint64_t tick_ms,
                        uint64_t election_timeout_ms, uint64_t node_down_after_ms);

#endif
