// Connections that were taken from the kernel's queue and wait for the server to take them. The
// kernel hands them out in the order in which they came: one caller would wait behind a thousand of
// one address. Here addresses that bring many wait for the others, and take turns among themselves.
//
// No lock of its own.
#ifndef NODELINK_COMMON_RPC_INTERPOSE_ACCEPT_QUEUE_H
#define NODELINK_COMMON_RPC_INTERPOSE_ACCEPT_QUEUE_H

#include <stdbool.h>
#include <stddef.h>
#include <sys/socket.h>

struct nl_accepted;
struct nl_accept_lane;

// Begins as zeros.
struct nl_accept_queue {
    struct nl_accepted *few;       // the first one to come first
    struct nl_accept_lane *lanes;  // one for each address that brings many; the next one first
    size_t n;
    // Whether one of `few`, or the first of a lane, goes to the server now. NULL: each does.
    bool (*may_come)(void *user, int fd, bool of_many);
    void *user;
};

// Takes fd. False: no memory, and fd is still the caller's. lane: stands for its address, if that
// brings many, and is only compared; else NULL.
bool nl_accept_queue_push(struct nl_accept_queue *queue, int fd,
                          const struct sockaddr_storage *address, socklen_t len, const void *lane);
// As accept(2): its descriptor, and the address as far as there is room. -1: none waits, or may
// come. Those whose peers have given up in a long queue are closed instead.
int nl_accept_queue_pop(struct nl_accept_queue *queue, struct sockaddr *address, socklen_t *len);
// Closes those in lanes whose peers have gone, or fill the kernel's memory while they wait. True:
// it stopped early, so as not to take long.
bool nl_accept_queue_sweep(struct nl_accept_queue *queue);
// Closes all that wait.
void nl_accept_queue_close(struct nl_accept_queue *queue);

#endif
