#include "common/rpc/interpose/epoll_batch.h"

#include <signal.h>
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { SIGNALS_BYTES = _NSIG / 8 };

static thread_local int events_max;

void nl_epoll_batch_limit(int events) {
    events_max = events;
}

__attribute__((visibility("default"))) int epoll_wait(int epoll, struct epoll_event *events,
                                                      int max, int timeout_ms) {
    int most = events_max > 0 && max > events_max ? events_max : max;
    return (int)syscall(SYS_epoll_pwait, epoll, events, most, timeout_ms, NULL, SIGNALS_BYTES);
}
