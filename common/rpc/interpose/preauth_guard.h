// Bounds what callers without a credential can make a server hold and do: what they send and never
// finish, calls without end, connections that say nothing. gRPC 1.51 has no such bound: it takes a
// message of any declared length before it looks at the limit, and a connection for as long as it
// answers pings.
//
// - What strangers take together is counted; beyond the limit common/net/preauth.c says who is
//   closed.
// - They are read from in turns, no faster than their calls can be judged, and at a bounded rate: a
//   poller that has nothing else to do for them has time for others.
// - An address that brings many has its connections handed to gRPC as fast as they show a
//   credential. The others wait in accept_queue.h; beyond 2048 they are closed.
//
// recvmsg() and close() for the whole program: the one to count and to give turns, the other so
// that no descriptor is shut down that is another one's by now. For all but strangers that is one
// look into a table. accept_guard.h says how a definition here comes before libc's.
//
// Any thread, unless it says otherwise.
#ifndef NODELINK_COMMON_RPC_INTERPOSE_PREAUTH_GUARD_H
#define NODELINK_COMMON_RPC_INTERPOSE_PREAUTH_GUARD_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <uv.h>

#define NL_PREAUTH_TICK_MS 10

struct nl_polled;  // poll_again.h
struct nl_preauth_guard;

// For one server. connection_bytes: what one connection takes. NULL: no memory.
struct nl_preauth_guard *nl_preauth_guard_new(size_t bytes_max, size_t connection_bytes);
void nl_preauth_guard_free(struct nl_preauth_guard *guard);  // NULL is allowed
// waits is sent to when somebody has to wait for a tick. Once.
void nl_preauth_guard_start(struct nl_preauth_guard *guard, uv_async_t *waits);
// To be called each NL_PREAUTH_TICK_MS while it returns true.
bool nl_preauth_guard_tick(struct nl_preauth_guard *guard);
// Closes those that have had no call for so long.
void nl_preauth_guard_close_idle(struct nl_preauth_guard *guard, uint64_t idle_ms);
// A connection was accepted. False: it is to be closed, too many come from its address.
// ret_lane: as nl_accept_queue_push wants it.
bool nl_preauth_guard_accepted(struct nl_preauth_guard *guard, int fd, const void **ret_lane);
// `may_come` of nl_accept_queue; `guard` is one. False: it is to be asked again at the next tick.
bool nl_preauth_guard_admit(void *guard, int fd, bool of_many);
// gRPC has begun to poll it; for poll_again.c.
void nl_preauth_guard_polled(int fd, const struct nl_polled *polled);
// Whether there are any; without a lock, to be asked before the functions below.
bool nl_preauth_guard_any(const struct nl_preauth_guard *guard);
// A call came from peer ("10.0.0.1:80", "[::1]:80"). 0: nothing to do, it is known; else it is to
// be judged by its head, before its message is taken, `judged` is to be called when that begins,
// and `over` with this in the end.
uint64_t nl_preauth_guard_call(struct nl_preauth_guard *guard, const char *peer);
void nl_preauth_guard_judged(struct nl_preauth_guard *guard);
void nl_preauth_guard_call_over(struct nl_preauth_guard *guard, const char *peer, uint64_t id);
// Somebody has shown a credential on this connection: it is nobody's business any more.
void nl_preauth_guard_known(struct nl_preauth_guard *guard, const char *peer);
// Connections closed.
uint64_t nl_preauth_guard_closed(const struct nl_preauth_guard *guard);

#endif
