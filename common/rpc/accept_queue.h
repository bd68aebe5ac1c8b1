// Connections that were taken from the kernel's queue and wait for the server to take them. The
// kernel hands them out in the order in which they came: one caller would wait behind a thousand of
// one address. Here those of an address that brings many wait for the others.
//
// No lock of its own.
#ifndef NODELINK_COMMON_RPC_ACCEPT_QUEUE_H
#define NODELINK_COMMON_RPC_ACCEPT_QUEUE_H

#include <stdbool.h>
#include <stddef.h>
#include <sys/socket.h>

struct nl_accepted;

// Begins as zeros.
struct nl_accept_queue {
    struct nl_accepted *few, *many;  // the first one to come first
    size_t n;
};

// Takes fd. False: no memory, and fd is still the caller's. of_many: its address brings many.
bool nl_accept_queue_push(struct nl_accept_queue *queue, int fd,
                          const struct sockaddr_storage *address, socklen_t len, bool of_many);
// As accept(2): its descriptor, and the address as far as there is room. -1: none waits.
int nl_accept_queue_pop(struct nl_accept_queue *queue, struct sockaddr *address, socklen_t *len);
// Closes all that wait.
void nl_accept_queue_close(struct nl_accept_queue *queue);

#endif
