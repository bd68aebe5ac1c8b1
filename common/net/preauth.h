// Connections on which nobody has shown a credential yet: what each takes, and which one has to go
// when they take too much, one address or all of them. Pure, but for nl_preauth_tell: who serves
// the connections has the sockets (common/rpc/interpose/preauth_guard.c, common/http/preauth.c).
//
// The address whose connections take most pays first, so that one that sends little is served
// however much another one sends. One that has just come, and has sent no more than every caller
// does, has to go only when there is a crowd of them. A server with a queue lets thousands that
// come back at once wait there, where they take nothing, instead of closing them in their
// handshakes.
#ifndef NODELINK_COMMON_NET_PREAUTH_H
#define NODELINK_COMMON_NET_PREAUTH_H

#include <netinet/in.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <uthash.h>

struct nl_preauth_host;

// The other end; without gaps, being a key. IPv4 is mapped into IPv6.
struct nl_preauth_peer {
    struct in6_addr address;
    in_port_t port;
    uint16_t zero;
};

// Embedded in what the caller has for a connection.
struct nl_preauth_conn {
    int fd;
    struct nl_preauth_peer peer;
    struct nl_preauth_host *host;
    uint64_t id;  // never used again
    uint64_t let_in_ms;
    uint64_t came_ms;   // when it came, or its last call ended
    uint64_t heard_ms;  // when it came, or sent something
    size_t received;    // bytes, since it had no call open
    unsigned calls;     // open ones
    bool queued;        // the server doesn't have it yet
    bool shut;          // told to go; counts no more
    UT_hash_handle hh, hh_peer;
    struct nl_preauth_conn **list;  // of its host, that it is in
    struct nl_preauth_conn *prev, *next;
};

struct nl_preauth {
    size_t bytes_max;         // of all; an address has half of it, a crowd four times as much
    size_t connection_bytes;  // what one takes that says nothing
    bool has_queue;           // each comes as `queued`
    size_t bytes, queued;
    size_t hosts_over;  // addresses that take more than they may
    uint64_t last_id;
    uint64_t none_until_ms;  // nobody may be closed until then, but for a crowd
    // Whether something waits there that hasn't been read, and that it isn't to blame for.
    bool (*is_unread)(const struct nl_preauth_conn *x);
    struct nl_preauth_conn *by_fd, *by_peer;  // hashes
    struct nl_preauth_host *hosts;            // hash
};

// False: neither IPv4 nor IPv6.
bool nl_preauth_peer_of(const struct sockaddr *address, struct nl_preauth_peer *ret);

// x is zeroed, and the caller's until it was removed. False: no memory, and x isn't there. None is
// there with this fd or this peer.
bool nl_preauth_add(struct nl_preauth *s, struct nl_preauth_conn *x, int fd,
                    const struct nl_preauth_peer *peer, uint64_t now_ms);
// Of one that is queued: its address can have one more without taking more than it may.
bool nl_preauth_has_room(const struct nl_preauth *s, const struct nl_preauth_conn *x);
// One of the same address to close for it, which then counts no more; NULL: none may.
struct nl_preauth_conn *nl_preauth_evict(struct nl_preauth *s, const struct nl_preauth_conn *x,
                                         uint64_t now_ms);
// The server takes it from the queue.
void nl_preauth_admit(struct nl_preauth *s, struct nl_preauth_conn *x, uint64_t now_ms);
void nl_preauth_remove(struct nl_preauth *s, struct nl_preauth_conn *x);
struct nl_preauth_conn *nl_preauth_at(const struct nl_preauth *s, int fd);
struct nl_preauth_conn *nl_preauth_from(const struct nl_preauth *s,
                                        const struct nl_preauth_peer *peer);
void nl_preauth_received(struct nl_preauth *s, struct nl_preauth_conn *x, size_t bytes,
                         uint64_t now_ms);
void nl_preauth_call_begins(struct nl_preauth *s, struct nl_preauth_conn *x);
void nl_preauth_call_ends(struct nl_preauth *s, struct nl_preauth_conn *x, uint64_t now_ms);
// The next one to close, which then counts no more; NULL: none has to go, or none may.
struct nl_preauth_conn *nl_preauth_shut(struct nl_preauth *s, uint64_t now_ms);
// It holds more than callers do before they are judged.
bool nl_preauth_is_large(const struct nl_preauth_conn *x);
// Calls `shut` for each that has had no call for so long; it then counts no more.
void nl_preauth_shut_idle(struct nl_preauth *s, uint64_t now_ms, uint64_t idle_ms,
                          void (*shut)(const struct nl_preauth_conn *x));
// Its address has brought many in a short time, this one among them.
bool nl_preauth_is_of_many(const struct nl_preauth_conn *x);
// So many come from this address, and at such a rate, that to serve the next one would leave no
// time for others; with a queue: no room there.
bool nl_preauth_flood(const struct nl_preauth *s, const struct nl_preauth_peer *peer,
                      uint64_t now_ms);

// Those that were closed together, for the log.
struct nl_preauth_report {
    struct nl_preauth_peer peer;  // the last one's
    size_t bytes, bytes_max;
    unsigned closed;
};
void nl_preauth_note(const struct nl_preauth *s, const struct nl_preauth_conn *x,
                     struct nl_preauth_report *report);
// Any thread; at most one line in a while. Nothing was noted: nothing.
void nl_preauth_tell(const struct nl_preauth_report *report, const char *component);

#endif
