// The members that a transport talks to, by id. One that is no member any more stays in the list,
// for connections that are ending; ids are never given twice. Loop thread only.
#ifndef NODELINK_CLUSTER_RAFT_WIRE_PEERS_H
#define NODELINK_CLUSTER_RAFT_WIRE_PEERS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "cluster/raft/wire/known.h"
#include "cluster/raft/wire/member.h"

struct nl_peer {
    struct nl_raft_member member;  // owned texts
    struct nl_known known;
    bool gone;
    struct nl_peer *next;
};

// One that is a member, or NULL.
struct nl_peer *nl_peers_find(struct nl_peer *peers, uint64_t id);
// Forgets a stream that is being closed. Returns the member whose newest accepted connection it
// was, or NULL.
struct nl_peer *nl_peers_release(struct nl_peer *peers, const void *stream);
// Called before a member's texts are exchanged. moved: it has gone, or has another address; else
// only `other` is another.
typedef void nl_peer_changed(void *user, struct nl_peer *peer, bool moved);
// These are the members now. NL_ENOMEM: some are as before.
int nl_peers_set(struct nl_peer **peers, const struct nl_raft_member *members, size_t n,
                 nl_peer_changed *changed, void *user);
void nl_peers_free(struct nl_peer **peers);

#endif
