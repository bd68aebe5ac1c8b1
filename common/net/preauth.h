// Accounts for the memory of unauthenticated connections, and chooses which to close when one
// address or all together exceed their budget. Pure except for nl_preauth_tell. The caller owns the
// sockets (common/rpc/interpose/preauth_guard.c, common/http/preauth.c).
//
// Connections of the address that uses most are closed first, so a flood from one address does not
// affect the others. A new connection that has sent only a normal amount is closed only under
// overload, at four times the budget. A server with a queue lets thousands of reconnecting clients
// wait there at no cost, instead of closing them during their handshakes.
#ifndef NODELINK_COMMON_NET_PREAUTH_H
#define NODELINK_COMMON_NET_PREAUTH_H

#include <netinet/in.h>
#include <stddef.h>
#include <stdint.h>
#include <uthash.h>

struct nl_preauth_host;

// The remote address. It has no padding because it is a hash key. IPv4 is mapped into IPv6.
struct nl_preauth_peer {
    struct in6_addr address;
    in_port_t port;
    uint16_t zero;
};

// Embedded in the caller's connection object.
struct nl_preauth_conn {
    int fd;
    struct nl_preauth_peer peer;
    struct nl_preauth_host *host;
    uint64_t id;  // never reused
    uint64_t let_in_ms;
    uint64_t came_ms;   // when the connection was admitted, or its last call ended
    uint64_t heard_ms;  // when it was admitted, or last sent data
    size_t received;    // bytes since its last call ended
    size_t expanded;    // the part of `received` that decoding its headers added
    unsigned calls;     // open calls
    uint64_t started;   // all calls so far
    unsigned resets;    // how many calls in a row the client has reset
    bool queued;        // not yet passed to the server
    // The connection was admitted before it had sent anything, because there was spare room.
    bool early;
    bool shut;  // chosen for closing; no longer counted
    UT_hash_handle hh, hh_peer;
    struct nl_preauth_conn **list;  // the list of its host that contains it
    struct nl_preauth_conn *prev, *next;
};

struct nl_preauth {
    size_t bytes_max;         // the budget of all addresses; one address may use half
    size_t connection_bytes;  // the cost of an idle connection
    bool has_queue;           // new connections start as `queued`
    size_t bytes, queued;
    size_t hosts_over;  // addresses that exceed their budget
    uint64_t last_id;
    uint64_t overdraw_at_ms;  // the earliest time for the next admission beyond the budget
    uint64_t none_until_ms;   // Until this time no connection is closed, except under overload.
    // Whether the connection has data waiting that the server has not read yet.
    bool (*is_unread)(const struct nl_preauth_conn *x);
    struct nl_preauth_conn *by_fd, *by_peer;  // hash tables
    struct nl_preauth_host *hosts;            // hash table
    struct nl_preauth_host *active;           // list of the hosts that use memory
};

// Converts a socket address. Returns false if it is neither IPv4 nor IPv6.
bool nl_preauth_peer_of(const struct sockaddr *address, struct nl_preauth_peer *ret);

// `x` must be zeroed and stay valid until it is removed. No other connection may have this fd or
// peer. False: no memory, and `x` was not added.
bool nl_preauth_add(struct nl_preauth *s, struct nl_preauth_conn *x, int fd,
                    const struct nl_preauth_peer *peer, uint64_t now_ms);
// Returns true if the total memory budget has room for the queued connection `x`. Set `of_many` if
// its address has opened many connections; the budget of that address must then have room too.
bool nl_preauth_has_room(const struct nl_preauth *s, const struct nl_preauth_conn *x, bool of_many);
// Chooses a stalled connection to close in favor of `x`, and stops counting it. Returns NULL if
// there is none.
struct nl_preauth_conn *nl_preauth_evict(struct nl_preauth *s, const struct nl_preauth_conn *x,
                                         bool of_many, uint64_t now_ms);
// Returns true if `x` may be admitted although the budget is full. Slow handshakes cannot be told
// from abandoned ones for several seconds, so a few extra connections are admitted meanwhile to
// keep the queue moving.
bool nl_preauth_may_overdraw(struct nl_preauth *s, const struct nl_preauth_conn *x, bool of_many,
                             uint64_t now_ms);
// Whether there is room to spare for a connection that has sent nothing yet.
bool nl_preauth_is_quiet(const struct nl_preauth *s);
// Moves the connection from the queue to the server.
void nl_preauth_admit(struct nl_preauth *s, struct nl_preauth_conn *x, uint64_t now_ms);
void nl_preauth_remove(struct nl_preauth *s, struct nl_preauth_conn *x);
struct nl_preauth_conn *nl_preauth_at(const struct nl_preauth *s, int fd);
struct nl_preauth_conn *nl_preauth_from(const struct nl_preauth *s,
                                        const struct nl_preauth_peer *peer);
void nl_preauth_received(struct nl_preauth *s, struct nl_preauth_conn *x, size_t bytes,
                         uint64_t now_ms);
// Returns false if decoded headers may not take `bytes` more than their size on the wire.
// Otherwise, count these bytes with nl_preauth_received.
bool nl_preauth_may_expand(struct nl_preauth_conn *x, size_t bytes);
void nl_preauth_call_begins(struct nl_preauth *s, struct nl_preauth_conn *x);
void nl_preauth_call_ends(struct nl_preauth *s, struct nl_preauth_conn *x, uint64_t now_ms);
// Chooses the next connection to close, and stops counting it. NULL: none needs to or may close.
struct nl_preauth_conn *nl_preauth_shut(struct nl_preauth *s, uint64_t now_ms);
// Returns true if the connection holds more memory than a normal client needs to authenticate.
bool nl_preauth_is_large(const struct nl_preauth_conn *x);
// Stops counting a connection that the caller will close. False: it was already chosen for closing.
bool nl_preauth_shut_one(struct nl_preauth *s, struct nl_preauth_conn *x);
// Returns true if the connection's data may contain many calls, so it should be read slowly.
bool nl_preauth_may_flood_calls(const struct nl_preauth_conn *x);
// Records whether the client has reset a call that has ended. Returns true, and stops counting the
// connection, if it has reset too many in a row.
bool nl_preauth_shut_for_resets(struct nl_preauth *s, struct nl_preauth_conn *x, bool was_reset);
// Calls `shut` for each connection that has had no call for `idle_ms`, and stops counting it.
void nl_preauth_shut_idle(struct nl_preauth *s, uint64_t now_ms, uint64_t idle_ms,
                          void (*shut)(const struct nl_preauth_conn *x));
// Returns true if the connection's address has recently opened many connections.
bool nl_preauth_is_of_many(const struct nl_preauth_conn *x);
// Returns true if a new connection should be refused, because its address is over budget and
// connects at a high rate. If the server has a queue, the condition is that the queue has no room
// for that address.
bool nl_preauth_flood(const struct nl_preauth *s, const struct nl_preauth_peer *peer,
                      uint64_t now_ms);

// A summary of connections that were closed together, for the log.
struct nl_preauth_report {
    struct nl_preauth_peer peer;  // the last one closed
    size_t bytes, bytes_max;
    unsigned closed;
    bool excessive;       // The connection sent too much, or its address opened many connections.
    const char *offense;  // static text; NULL: it was closed for the memory budget
};
void nl_preauth_note(const struct nl_preauth *s, const struct nl_preauth_conn *x,
                     struct nl_preauth_report *report);
// Logs the report unless it is empty, at most once in 10 seconds. Any thread.
void nl_preauth_tell(const struct nl_preauth_report *report, const char *component);

#endif
