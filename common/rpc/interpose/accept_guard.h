// accept4() for the whole program. gRPC 1.51's listener stops for ever after one error
// (CVE-2023-4785), and libuv asks again on the spot for as long as one lasts. So they see "nothing
// there" instead, for each error that is not their own; and when descriptors run out, the waiting
// connection is accepted with a reserve descriptor and closed. Also the cap on a server's
// connections.
//
// Being referenced by server.c, the definition ends up in every executable with a server in it,
// and the executable's accept4 comes before libc's for the shared libraries too.
#ifndef NODELINK_COMMON_RPC_INTERPOSE_ACCEPT_GUARD_H
#define NODELINK_COMMON_RPC_INTERPOSE_ACCEPT_GUARD_H

#include <stdint.h>

#include "common/rpc/interpose/header_guard.h"

struct nl_accept_guard;
struct nl_preauth_guard;

// One server's part. NULL: no memory. Any thread.
struct nl_accept_guard *nl_accept_guard_new(void);
void nl_accept_guard_free(struct nl_accept_guard *guard);  // NULL is allowed
// This thread opens the guard's port, until it says so of NULL.
void nl_accept_guard_opens(struct nl_accept_guard *guard);
// Starts to look after the listener on port. connections_max 0: no cap. strangers: is told of each
// connection, and outlives the guard; or NULL.
void nl_accept_guard_watch(struct nl_accept_guard *guard, uint16_t port, uint32_t connections_max,
                           struct nl_preauth_guard *strangers, enum nl_header_guard_mode headers);
// For connections that wait for room among the strangers: to be called with nl_preauth_guard_tick,
// and as long. NULL is allowed.
bool nl_accept_guard_tick(struct nl_accept_guard *guard);
// The number of waiting connections, and when one last waited for long (0: never).
uint64_t nl_accept_guard_queued(const struct nl_accept_guard *guard, uint64_t *ret_backlog_ms);
// Connections closed instead of served: over the cap, or for want of descriptors.
uint64_t nl_accept_guard_refused(const struct nl_accept_guard *guard);

#endif
