// Resolves HOST:PORT without blocking. A running lookup cannot be interrupted, so it can outlive
// the connection that asked for it. Loop thread only.
#ifndef NODELINK_CLUSTER_RAFT_WIRE_LOOKUP_H
#define NODELINK_CLUSTER_RAFT_WIRE_LOOKUP_H

#include <netdb.h>
#include <stdbool.h>
#include <uv.h>

struct nl_lookup;

// The owner sets everything but `pending`, and keeps this until `pending` is 0.
struct nl_lookups {
    uv_loop_t *loop;
    // status: 0 or a UV_EAI_ code. The list is valid during the call.
    void (*on_answer)(void *asker, int status, const struct addrinfo *list);
    void (*on_ended)(void *user);  // after every lookup, also a dropped one
    void *user;
    unsigned pending;
};

// `*slot` holds the lookup until it is answered or dropped. An IP address is answered before this
// returns. False: the address is invalid or memory ran out, and no answer follows.
bool nl_lookup_start(struct nl_lookups *lookups, const char *address, void *asker,
                     struct nl_lookup **slot);
// No answer follows. Does nothing if `*slot` is NULL.
void nl_lookup_drop(struct nl_lookup **slot);

#endif
