// Replaces cluster/cluster.h with a cluster of one node. It has the real state machine and no Raft.
#ifndef NODELINK_TESTS_FUZZ_FAKE_CLUSTER_H
#define NODELINK_TESTS_FUZZ_FAKE_CLUSTER_H

#include "cluster/cluster.h"

struct nl_cluster {
    struct nl_state *state;
    const struct nl_cluster_events *events;  // NULL while the cluster closes
    void *user;
    uint64_t sequence;        // the number of proposed commands
    uint32_t rules;           // the feature version that all members support
    uint64_t quorum_lost_ms;  // when the quorum was lost; 0: there is a quorum
};

// Applies a command immediately. No proposal may be pending.
struct nl_outcome fake_cluster_apply(struct nl_cluster *cluster, Nodelink__V1__Command *command);
void fake_cluster_set_quorum(struct nl_cluster *cluster, bool quorum);

#endif
