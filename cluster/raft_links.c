// Tracks which nodes receive each other's Raft messages. Each node watches its incoming messages
// and reports the silent senders in its ping replies, so every node knows all links.

#include <string.h>

#include "cluster/internal.h"
#include "common/health/tolerance.h"
#include "common/proto/names.h"

enum { TICK_MS_MAX = 100 };

static_assert((int)NL_CLUSTER_MEMBERS_MAX <= (int)NL_VOTERS_MAX, "every member may be a voter");

// Silence is the sum of ticks, so a pause of this process does not count against the others.
static void count_silence(struct nl_link *link, uint64_t now_ms) {
    struct nl_raft_link *raft = &link->raft;
    uint64_t seen_ms = nl_raft_seen_ms(link->cluster->raft, link->member->id);
    uint64_t tick_ms = now_ms - raft->tick_ms;
    raft->tick_ms = now_ms;
    raft->silent_ms += tick_ms < TICK_MS_MAX ? tick_ms : TICK_MS_MAX;
    // A node that is not yet in the Raft configuration is not expected to send anything.
    if (seen_ms != raft->seen_ms ||
        nl_raft_member_role(link->cluster->raft, link->member->id) == NULL) {
        raft->silent_ms = 0;
    }
    raft->seen_ms = seen_ms;
}

void nl_raft_links_tick(struct nl_cluster *cluster, uint64_t now_ms) {
    cluster->unheard.n = 0;
    for (size_t i = 0; i < cluster->n_links; i++) {
        struct nl_link *link = cluster->links[i];
        count_silence(link, now_ms);
        if (link->raft.silent_ms >= NL_LINK_BROKEN_MS) {
            cluster->unheard.ids[cluster->unheard.n++] = link->member->id;
        }
        // Forget a report that the node has stopped repeating.
        if (now_ms >= link->raft.reported_ms + NL_LINK_BROKEN_MS) {
            link->raft.unheard.n = 0;
        }
    }
}

void nl_raft_links_on_ping_reply(struct nl_link *link, const Nodelink__V1__PeerReply *reply) {
    struct nl_unheard *unheard = &link->raft.unheard;
    link->raft.reported_ms = link->heard_ms;
    unheard->n = 0;
    for (size_t i = 0; i < reply->n_unheard && i < NL_CLUSTER_MEMBERS_MAX; i++) {
        unheard->ids[unheard->n++] = reply->unheard[i];
    }
}

bool nl_raft_link_is_broken(struct nl_cluster *cluster, uint64_t from, uint64_t to) {
    const struct nl_link *link = nl_link_of(cluster, to);
    const struct nl_unheard *unheard = link != NULL ? &link->raft.unheard : &cluster->unheard;
    for (size_t i = 0; i < unheard->n; i++) {
        if (unheard->ids[i] == from) {
            return true;
        }
    }
    return false;
}

int nl_raft_links_tolerance(struct nl_cluster *cluster, uint64_t without) {
    struct nl_voters voters = {0};
    uint64_t ids[NL_VOTERS_MAX];
    for (size_t i = 0; i < cluster->n_members; i++) {
        uint64_t id = cluster->members[i].id;
        const char *role = nl_raft_member_role(cluster->raft, id);
        if (id != without && role != NULL && strcmp(role, NL_MEMBER_ROLE_VOTER) == 0) {
            ids[voters.n++] = id;
        }
    }
    for (size_t i = 0; i < voters.n; i++) {
        voters.working |= (uint32_t)!nl_raft_link_is_broken(cluster, ids[i], cluster->id) << i;
        for (size_t k = 0; k < voters.n; k++) {
            voters.unheard[i] |= (uint32_t)nl_raft_link_is_broken(cluster, ids[k], ids[i]) << k;
        }
    }
    return nl_voters_tolerance(&voters);
}
