// gRPC uses edge-triggered epoll: after EAGAIN it does other work until the next event. For
// fairness, nodelink's overrides of libc's socket functions return EAGAIN early, and this module
// makes epoll report the event again.
//
// This module overrides epoll_ctl() for the whole process to record what gRPC has registered.
// accept_guard.h explains how an override takes precedence over libc.
#ifndef NODELINK_COMMON_RPC_INTERPOSE_EPOLL_REARM_H
#define NODELINK_COMMON_RPC_INTERPOSE_EPOLL_REARM_H

#include <stddef.h>
#include <sys/epoll.h>

struct nl_polled {
    int fd, epoll;
    bool is;  // false: not polled with epoll
    struct epoll_event event;
};

// Records up to `size` descriptors that this thread registers from now on, which is how listeners
// are found. NULL stops recording. Unauthenticated connections are always recorded.
void nl_poll_note(struct nl_polled *list, size_t size);
// Makes epoll report the descriptor's pending data to gRPC again. Returns false if it cannot.
bool nl_epoll_rearm(struct nl_polled *polled);
// Returns a descriptor that is polled as an alias of `polled`. Each nl_poll_ring then makes gRPC
// check the original, even if nothing is pending. -1: no memory or no descriptor.
int nl_poll_bell(const struct nl_polled *polled);
void nl_poll_ring(int bell);

#endif
