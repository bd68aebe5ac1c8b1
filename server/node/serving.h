// Decides from a node's own status whether it can serve agents and writes, and explains why not.
// These functions have no side effects.
#ifndef NODELINK_SERVER_NODE_SERVING_H
#define NODELINK_SERVER_NODE_SERVING_H

#include <stddef.h>
#include <stdint.h>

#include "cluster/cluster.h"

#define NL_SERVING_TEXT 256

struct nl_serving {
    bool stopping;
    bool up;      // the replicated state marks this boot of the node as up
    bool was_up;  // the replicated state marked it as up earlier
    const struct nl_cluster_status *status;
    const char *leader, *leader_address;  // of the current leader, if one is known
};

// Returns NULL if the node can serve. Otherwise returns the reason without a final period, either
// as a constant or in `text`.
const char *nl_serving_problem(const struct nl_serving *s, char text[NL_SERVING_TEXT]);
// Returns how long this node has been unable to write because it has no leader or cannot reach the
// leader, in milliseconds. Returns 0 if it is not cut off.
uint64_t nl_serving_cut_off_ms(const struct nl_cluster_status *status);

struct nl_serving_grace {
    uint64_t stalled_ms;  // the part of the time without a leader in which this process stood still
};
struct nl_serving_tick {
    uint64_t elapsed_ms;   // since the previous tick
    uint64_t cut_off_ms;   // see nl_serving_cut_off_ms
    uint64_t grace_ms;     // leaderless-grace
    uint32_t agents;       // connected to this node
    bool awaits_election;  // see nl_cluster_awaits_election
};
// Call this about ten times a second. Returns true if the node should send its agents away.
bool nl_serving_grace_is_over(struct nl_serving_grace *grace, const struct nl_serving_tick *tick);

#endif
