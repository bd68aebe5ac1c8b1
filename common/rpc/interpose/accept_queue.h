// A queue of accepted connections that wait for the server. It chooses the order in which they are
// served, which the kernel's queue cannot:
//
// - Connections that have sent nothing come last, so idle callers delay nobody.
// - Each address with many connections has its own lane. Together, these lanes get every second
//   turn. All other addresses share one lane.
// - In a lane, connections that ask for priority (tls_hooks.h) get every second turn. Anyone can
//   ask, so they must not get more.
// - In a backlog, the newest connection is served first. The oldest is about to reach its client's
//   deadline, and its handshake would be wasted.
//
// Not thread-safe.
#ifndef NODELINK_COMMON_RPC_INTERPOSE_ACCEPT_QUEUE_H
#define NODELINK_COMMON_RPC_INTERPOSE_ACCEPT_QUEUE_H

#include <stddef.h>
#include <stdint.h>
#include <sys/socket.h>

struct nl_accepted;

enum nl_accept_kind { NL_ACCEPT_SILENT, NL_ACCEPT_NORMAL, NL_ACCEPT_PRIORITY };

struct nl_accept_lane {
    struct nl_accept_lane *prev, *next;
    const void *key;
    struct nl_accepted *waiting[2];  // without and with priority; oldest first
    bool served_priority;            // the lane's last turn went to a priority connection
};

// Zero it before use.
struct nl_accept_queue {
    struct nl_accepted *silent;    // connections that have sent nothing, oldest first
    struct nl_accept_lane shared;  // for addresses with few connections
    struct nl_accept_lane *lanes;  // non-empty lanes, in serving order
    bool served_shared;            // the last turn went to the shared lane
    size_t n, unread_bytes;
    int epoll;            // reports data and hang-ups of waiting connections; 0: not open
    uint64_t backlog_ms;  // when a caller was last seen to wait for long; 0: never
    // Whether the connection may pass to the server now. NULL: always.
    bool (*may_come)(void *user, int fd, bool of_many, enum nl_accept_kind kind);
    void *user;
};

// Creates the queue's epoll descriptor. If that fails, the queue treats every connection as if it
// had already sent data.
void nl_accept_queue_open(struct nl_accept_queue *queue);
// Takes ownership of `fd`, unless it returns false (no memory). `lane` identifies an address with
// many connections and is only compared. It is NULL for other addresses.
bool nl_accept_queue_push(struct nl_accept_queue *queue, int fd,
                          const struct sockaddr_storage *address, socklen_t len, const void *lane,
                          uint64_t now_ms);
// Returns the next connection and its address like accept(2), or -1 if no connection is waiting or
// may be admitted.
int nl_accept_queue_pop(struct nl_accept_queue *queue, struct sockaddr *address, socklen_t *len,
                        uint64_t now_ms);
// Checks the waiting connections for new data. Closes those whose peers have disconnected, stay
// silent or fill the kernel's buffers.
void nl_accept_queue_sweep(struct nl_accept_queue *queue, uint64_t now_ms);
// Returns whether the queue holds too many connections, or too much data in the kernel's buffers.
bool nl_accept_queue_overflows(const struct nl_accept_queue *queue);
// Closes the connection that is least likely to be served, and returns its former descriptor.
// Returns -1 if the queue is so short that all connections will be served soon.
int nl_accept_queue_shed(struct nl_accept_queue *queue);
// Closes all waiting connections.
void nl_accept_queue_close(struct nl_accept_queue *queue);

#endif
