// gRPC asks epoll for changes only: told that nothing is there, it does other work until it hears
// of more. To give others their turn it is told so too early, and epoll is asked to tell it again.
//
// epoll_ctl() for the whole program, to know what gRPC has asked. accept_guard.h says how a
// definition here comes before libc's.
#ifndef NODELINK_COMMON_RPC_INTERPOSE_EPOLL_REARM_H
#define NODELINK_COMMON_RPC_INTERPOSE_EPOLL_REARM_H

#include <stdbool.h>
#include <stddef.h>
#include <sys/epoll.h>

struct nl_polled {
    int fd, epoll;
    bool is;  // false: not polled with epoll
    struct epoll_event event;
};

// What this thread polls from now on is noted in list, up to size of them; NULL: no more. That is
// how one gets at listeners. Strangers' connections are always noted.
void nl_poll_note(struct nl_polled *list, size_t size);
// If something is there, gRPC hears of it once more. False: it can't be told.
bool nl_epoll_rearm(struct nl_polled *polled);
// A descriptor that is polled with the other one, and as if it were that one. Each nl_poll_ring
// then has gRPC look at it, whether something is there or not. -1: no memory or no descriptor.
int nl_poll_bell(const struct nl_polled *polled);
void nl_poll_ring(int bell);

#endif
