// Connections on which nobody has shown a credential yet: what each takes, and which one has to go
// when they take too much, one address or all of them. Pure, but for nl_strangers_tell: who serves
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

struct nl_stranger_host;

// The other end; without gaps, being a key. IPv4 is mapped into IPv6.
struct nl_stranger_peer {
    struct in6_addr address;
    in_port_t port;
    uint16_t zero;
};

// Embedded in what the caller has for a connection.
struct nl_stranger {
    int fd;
    struct nl_stranger_peer peer;
    struct nl_stranger_host *host;
    uint64_t id;  // never used again
    uint64_t let_in_ms;
    uint64_t came_ms;   // when it came, or its last call ended
    uint64_t heard_ms;  // when it came, or sent something
    size_t received;    // bytes, since it had no call open
    unsigned calls;     // open ones
    bool queued;        // the server doesn't have it yet
    bool shut;          // told to go; counts no more
    UT_hash_handle hh, hh_peer;
    struct nl_stranger **list;  // of its host, that it is in
    struct nl_stranger *prev, *next;
};

struct nl_strangers {
    size_t bytes_max;         // of all; an address has half of it, a crowd four times as much
    size_t connection_bytes;  // what one takes that says nothing
    bool has_queue;           // each comes as `queued`
    size_t bytes, queued;
    size_t hosts_over;  // addresses that take more than they may
    uint64_t last_id;
    uint64_t none_until_ms;  // nobody may be closed until then, but for a crowd
    // Whether something waits there that hasn't been read, and that it isn't to blame for.
    bool (*is_unread)(const struct nl_stranger *x);
    struct nl_stranger *by_fd, *by_peer;  // hashes
    struct nl_stranger_host *hosts;       // hash
};

// False: neither IPv4 nor IPv6.
bool nl_stranger_peer_of(const struct sockaddr *address, struct nl_stranger_peer *ret);

// x is zeroed, and the caller's until it was removed. False: no memory, and x isn't there. None is
// there with this fd or this peer.
bool nl_strangers_add(struct nl_strangers *s, struct nl_stranger *x, int fd,
                      const struct nl_stranger_peer *peer, uint64_t now_ms);
// Of one that is queued: its address can have one more without taking more than it may.
bool nl_strangers_has_room(const struct nl_strangers *s, const struct nl_stranger *x);
// One of the same address to close for it, which then counts no more; NULL: none may.
struct nl_stranger *nl_strangers_make_way(struct nl_strangers *s, const struct nl_stranger *x,
                                          uint64_t now_ms);
// The server takes it from the queue.
void nl_strangers_let_in(struct nl_strangers *s, struct nl_stranger *x, uint64_t now_ms);
void nl_strangers_remove(struct nl_strangers *s, struct nl_stranger *x);
struct nl_stranger *nl_strangers_at(const struct nl_strangers *s, int fd);
struct nl_stranger *nl_strangers_from(const struct nl_strangers *s,
                                      const struct nl_stranger_peer *peer);
void nl_strangers_received(struct nl_strangers *s, struct nl_stranger *x, size_t bytes,
                           uint64_t now_ms);
void nl_strangers_call_begins(struct nl_strangers *s, struct nl_stranger *x);
void nl_strangers_call_ends(struct nl_strangers *s, struct nl_stranger *x, uint64_t now_ms);
// The next one to close, which then counts no more; NULL: none has to go, or none may.
struct nl_stranger *nl_strangers_shut(struct nl_strangers *s, uint64_t now_ms);
// It holds more than callers do before they are judged.
bool nl_stranger_is_large(const struct nl_stranger *x);
// Calls `shut` for each that has had no call for so long; it then counts no more.
void nl_strangers_shut_idle(struct nl_strangers *s, uint64_t now_ms, uint64_t idle_ms,
                            void (*shut)(const struct nl_stranger *x));
// Its address has brought many in a short time, this one among them.
bool nl_stranger_is_of_many(const struct nl_stranger *x);
// So many come from this address, and at such a rate, that to serve the next one would leave no
// time for others; with a queue: no room there.
bool nl_strangers_flood(const struct nl_strangers *s, const struct nl_stranger_peer *peer,
                        uint64_t now_ms);

// Those that were closed together, for the log.
struct nl_strangers_report {
    struct nl_stranger_peer peer;  // the last one's
    size_t bytes, bytes_max;
    unsigned closed;
};
void nl_strangers_note(const struct nl_strangers *s, const struct nl_stranger *x,
                       struct nl_strangers_report *report);
// Any thread; at most one line in a while. Nothing was noted: nothing.
void nl_strangers_tell(const struct nl_strangers_report *report, const char *component);

#endif
