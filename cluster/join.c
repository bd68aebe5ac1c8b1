// A node without a log joins the cluster and receives everything from the others.
//
// A node whose data directory was lost also has no log, but the cluster relies on its earlier votes
// and entries. A node without a log therefore ignores Raft messages and does not vote until the
// leader confirms that it was added but has never run. If any node reports an earlier boot counter
// for it (boot.c), it stops.

#include <string.h>

#include "cluster/internal.h"
#include "common/proto/names.h"

bool nl_join_waits(const struct nl_cluster *cluster) {
    return cluster->joins;
}

// Returns true if the leader may admit node `id`. The node must never have voted, which is certain
// if it has never run and is not a voter: founding members are voters from the start, and other
// members must run to become voters. A new leader can check this only after it has applied an entry
// of its own term. The node must also have acknowledged no entry to this leader, or libraft would
// abort this process.
bool nl_join_may(const struct nl_cluster *cluster, uint64_t id) {
    struct nl_raft_info info;
    const char *role = nl_raft_member_role(cluster->raft, id);
    nl_raft_info(cluster->raft, &info);
    return nl_raft_leads_firmly(cluster->raft) && info.applied == info.commit && role != NULL &&
           strcmp(role, NL_MEMBER_ROLE_VOTER) != 0 && nl_raft_match(cluster->raft, id) == 0 &&
           nl_state_node(cluster->state, id) == NULL;
}

// This node was removed, so the cluster accepts nothing more from it. Fail waiting requests now, so
// that they do not delay the shutdown and can be retried on another node.
static void handle_own_removal(struct nl_cluster *cluster) {
    if (!cluster->removed && cluster->events.on_removed != NULL) {
        cluster->removed = true;
        nl_change_left(cluster);
        nl_propose_close(cluster);
        nl_read_close(cluster);
        cluster->events.on_removed(cluster->user);
    }
}

void nl_join_hear(struct nl_link *link, const Nodelink__V1__PeerReply *reply) {
    struct nl_cluster *cluster = link->cluster;
    if (reply->removed && !cluster->closing) {
        handle_own_removal(cluster);
        return;
    }
    // Do not accept admission from a leader that is cut off from its followers, because its
    // information about this node may be outdated.
    if (cluster->joins && !cluster->admitted && reply->leader == link->member->id &&
        !reply->cut_off && reply->may_join) {
        cluster->admitted = true;
        nl_raft_admit(cluster->raft);
    }
}
