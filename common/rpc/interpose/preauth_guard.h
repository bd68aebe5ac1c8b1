// Limits the memory and work that unauthenticated clients can cause with unfinished messages,
// endless calls and silent connections. gRPC 1.51 has no such limit: it receives a message of any
// declared length before it checks the size, and keeps a connection for as long as it answers
// pings.
//
// - Their memory is counted. Beyond the budget, common/net/preauth.c chooses which to close.
// - They are read in turns, at a limited rate and no faster than their calls can be authenticated,
//   so that the pollers have time for other connections.
// - A connection whose headers header_guard.h refuses is no longer read, and then closed.
// - Connections that start many calls are read slowly, and closed if they keep resetting them.
// - New connections are passed to gRPC only as fast as earlier ones authenticate. The rest wait in
//   accept_queue.h.
//
// recvmsg() is overridden for the whole process to count bytes and enforce turns, and close() so
// that a reused descriptor is never shut down. For other descriptors this costs one table lookup.
// accept_guard.h explains how an override takes precedence over libc.
//
// Any thread, unless stated otherwise.
#ifndef NODELINK_COMMON_RPC_INTERPOSE_PREAUTH_GUARD_H
#define NODELINK_COMMON_RPC_INTERPOSE_PREAUTH_GUARD_H

#include <stddef.h>
#include <stdint.h>
#include <uv.h>

#include "common/rpc/interpose/accept_queue.h"

#define NL_PREAUTH_TICK_MS 10

struct nl_polled;  // epoll_rearm.h
struct nl_preauth_guard;

// Creates the guard of one server. `connection_bytes` is the memory charged for each connection.
// Returns NULL if memory runs out.
struct nl_preauth_guard *nl_preauth_guard_new(size_t bytes_max, size_t connection_bytes);
void nl_preauth_guard_free(struct nl_preauth_guard *guard);  // NULL is allowed
// Call this once. The guard signals `waits` when a connection has to wait for
// nl_preauth_guard_tick.
void nl_preauth_guard_start(struct nl_preauth_guard *guard, uv_async_t *waits);
// Resumes waiting connections. Call it every NL_PREAUTH_TICK_MS for as long as it returns true.
bool nl_preauth_guard_tick(struct nl_preauth_guard *guard);
// Closes the connections that have had no call for `idle_ms`.
void nl_preauth_guard_close_idle(struct nl_preauth_guard *guard, uint64_t idle_ms);
// Registers an accepted connection. Returns false if its address opens too many connections; the
// caller must then close it. *ret_lane is the `lane` argument for nl_accept_queue_push.
bool nl_preauth_guard_accepted(struct nl_preauth_guard *guard, int fd, const void **ret_lane);
// The `may_come` callback of nl_accept_queue. False: ask again at the next tick.
bool nl_preauth_guard_admit(void *guard, int fd, bool of_many, enum nl_accept_kind kind);
// Turns the rate limit for new connections on or off. See nl_rpc_server_throttle.
void nl_preauth_guard_throttle(struct nl_preauth_guard *guard, bool throttled);
// Admits a connection immediately. Use it for a listener that has no accept queue.
void nl_preauth_guard_admit_now(struct nl_preauth_guard *guard, int fd);
// Called by epoll_rearm.c when gRPC starts to poll the connection.
void nl_preauth_guard_polled(int fd, const struct nl_polled *polled);
// Counts the memory that decoding adds to the headers of an unauthenticated connection. Returns
// false if that is too much; the caller must then refuse the connection.
bool nl_preauth_guard_expand(int fd, size_t bytes);
// Closes any connection, and logs `offense`, which is static text. Call it once per connection.
// Returns true if the connection is unauthenticated, and will be closed only after a delay.
bool nl_preauth_guard_refuse(int fd, const char *offense);
// Whether any connection is unauthenticated. Takes no lock; call it before the functions below.
bool nl_preauth_guard_any(const struct nl_preauth_guard *guard);
// Registers a call from `peer` ("10.0.0.1:80", "[::1]:80"). Returns 0 if the connection is already
// authenticated. Otherwise, authenticate the call by its headers before reading its message: call
// `judged` when that starts, and `call_over` with the returned id when the call ends.
uint64_t nl_preauth_guard_call(struct nl_preauth_guard *guard, const char *peer);
void nl_preauth_guard_judged(struct nl_preauth_guard *guard);
void nl_preauth_guard_call_over(struct nl_preauth_guard *guard, const char *peer, uint64_t id,
                                bool was_reset);
// Marks the connection from `peer` as authenticated, which removes its limits.
void nl_preauth_guard_known(struct nl_preauth_guard *guard, const char *peer);
// The number of connections closed so far.
uint64_t nl_preauth_guard_closed(const struct nl_preauth_guard *guard);

#endif
