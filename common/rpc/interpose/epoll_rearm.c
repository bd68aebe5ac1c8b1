#include "common/rpc/interpose/epoll_rearm.h"

#include <sys/eventfd.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "common/rpc/interpose/preauth_guard.h"

static thread_local struct nl_polled *notes;
static thread_local size_t room;

void nl_poll_note(struct nl_polled *list, size_t size) {
    notes = list;
    room = size;
}

static int real_epoll_ctl(int epoll, int op, int fd, struct epoll_event *event) {
    return (int)syscall(SYS_epoll_ctl, epoll, op, fd, event);
}

__attribute__((visibility("default"))) int epoll_ctl(int epoll, int op, int fd,
                                                     struct epoll_event *event) {
    if (op == EPOLL_CTL_ADD) {
        struct nl_polled polled = {.fd = fd, .epoll = epoll, .is = true, .event = *event};
        nl_preauth_guard_polled(fd, &polled);
        if (notes != NULL && room > 0) {
            *notes++ = polled;
            room--;
        }
    }
    return real_epoll_ctl(epoll, op, fd, event);
}

bool nl_epoll_rearm(struct nl_polled *polled) {
    return polled->is &&
           real_epoll_ctl(polled->epoll, EPOLL_CTL_MOD, polled->fd, &polled->event) == 0;
}

// Creates an eventfd that wakes gRPC as if the polled descriptor were ready. gRPC identifies a
// descriptor only by the epoll event's data (see its ev_epoll1_linux.cc), so the eventfd is
// registered with the same data. The memory that the data points to stays valid after the
// descriptor is closed.
int nl_poll_bell(const struct nl_polled *polled) {
    int bell = polled->is ? eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK) : -1;
    struct epoll_event event = {.events = EPOLLIN | EPOLLET, .data = polled->event.data};
    if (bell >= 0 && real_epoll_ctl(polled->epoll, EPOLL_CTL_ADD, bell, &event) != 0) {
        close(bell);
        return -1;
    }
    return bell;
}

// The eventfd's counter never has to be read or reset, because edge-triggered epoll reports every
// write.
void nl_poll_ring(int bell) {
    eventfd_write(bell, 1);
}
