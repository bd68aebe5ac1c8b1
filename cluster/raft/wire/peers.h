// The members that a transport connects to, by id. A removed member stays in the list, because its
// closing connections still refer to it. Ids are never reused. Loop thread only.
#ifndef NODELINK_CLUSTER_RAFT_WIRE_PEERS_H
#define NODELINK_CLUSTER_RAFT_WIRE_PEERS_H

#include <stddef.h>
#include <stdint.h>

#include "cluster/raft/wire/known.h"
#include "cluster/raft/wire/member.h"

struct nl_peer {
    struct nl_raft_member member;  // owns its strings
    struct nl_known known;
    bool gone;
    struct nl_peer *next;
};

// Returns the current member with this id, or NULL.
struct nl_peer *nl_peers_find(struct nl_peer *peers, uint64_t id);
// Forgets a stream that is being closed. If the stream was a member's newest accepted connection,
// returns that member, and otherwise NULL.
struct nl_peer *nl_peers_release(struct nl_peer *peers, const void *stream);
// Called before a member's strings are replaced. `moved` is true if the member was removed or has a
// new address, and false if only its alternative address (`other`) changed.
typedef void nl_peer_changed(void *user, struct nl_peer *peer, bool moved);
// Replaces the member list. After NL_ENOMEM, some members are not updated.
int nl_peers_set(struct nl_peer **peers, const struct nl_raft_member *members, size_t n,
                 nl_peer_changed *changed, void *user);
void nl_peers_free(struct nl_peer **peers);

#endif
