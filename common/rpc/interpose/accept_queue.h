// A queue of accepted connections that wait for the server. The kernel's queue is first in, first
// out, so one client could wait behind a thousand connections from another address. Here, addresses
// with many connections wait for the others and take turns among themselves.
//
// Not thread-safe.
#ifndef NODELINK_COMMON_RPC_INTERPOSE_ACCEPT_QUEUE_H
#define NODELINK_COMMON_RPC_INTERPOSE_ACCEPT_QUEUE_H

#include <stdbool.h>
#include <stddef.h>
#include <sys/socket.h>

struct nl_accepted;
struct nl_accept_lane;

// Zero it before use.
struct nl_accept_queue {
    struct nl_accepted *few;       // from addresses with few connections; oldest first
    struct nl_accept_lane *lanes;  // one for each address with many; the next one first
    size_t n;
    // Whether one of `few`, or the first of a lane, may pass to the server now. NULL: always.
    bool (*may_come)(void *user, int fd, bool of_many);
    void *user;
};

// Takes ownership of `fd`, unless it returns false (no memory). `lane` identifies an address with
// many connections and is only compared. It is NULL for other addresses.
bool nl_accept_queue_push(struct nl_accept_queue *queue, int fd,
                          const struct sockaddr_storage *address, socklen_t len, const void *lane);
// Returns a descriptor and its address like accept(2). -1: none is waiting or admitted. In a long
// queue, connections whose peers have given up are closed instead.
int nl_accept_queue_pop(struct nl_accept_queue *queue, struct sockaddr *address, socklen_t *len);
// Closes the connections in lanes whose peers have left or are filling kernel buffers. True: it
// stopped early to limit its run time.
bool nl_accept_queue_sweep(struct nl_accept_queue *queue);
// Closes all waiting connections.
void nl_accept_queue_close(struct nl_accept_queue *queue);

#endif
