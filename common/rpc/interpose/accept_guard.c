#include "common/rpc/interpose/accept_guard.h"

#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "common/base/clock.h"
#include "common/base/log.h"
#include "common/net/tcp.h"
#include "common/rpc/interpose/accept_queue.h"
#include "common/rpc/interpose/epoll_rearm.h"
#include "common/rpc/interpose/preauth_guard.h"

// At the cap, descriptors are looked at for closed connections at most this often.
#define SWEEP_INTERVAL_MS 100
// So many errors in a row that may have left the connection where it waits: then no more for now.
#define FAILURES_MAX 16
#define LOG_PERIOD_MS 10000
// New connections between two rounds over the established ones. Each TLS handshake delays those by
// about a millisecond.
#define ROW_MAX 4
#define LISTENERS_MAX 8
// Taken from the kernel at a time.
#define TAKE_MAX 512

// A connection is known by its descriptor and, since descriptors are used again, its inode.
struct tracked {
    ino_t inode;  // 0: none
};

struct listener {
    int bell;      // epoll_rearm.h; 0: none yet
    uint32_t row;  // what the server got since it was told that none waits, ROW_MAX at most
    struct nl_accept_queue queue;
};

struct nl_accept_guard {
    struct nl_accept_guard *next;
    uint16_t port;
    uint32_t max;
    uint32_t count;         // at least the open ones
    struct tracked *by_fd;  // fd_max entries
    size_t fd_max;
    uint64_t swept_ms;
    uint64_t refused;
    struct nl_preauth_guard *strangers;  // or NULL
    enum nl_header_guard_mode headers;
    struct nl_polled polled[LISTENERS_MAX];
    struct listener listeners[LISTENERS_MAX];  // of the same places
};

// All state is under one mutex: a connection's accept is rare against its life.
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static struct nl_accept_guard *guards;
static int reserve = -1;

static int real_accept4(int fd, struct sockaddr *addr, socklen_t *len, int flags) {
    return (int)syscall(SYS_accept4, fd, addr, len, flags);
}

static void refill_reserve(void) {
    if (reserve < 0) {
        reserve = open("/dev/null", O_RDONLY | O_CLOEXEC);
    }
}

static uint16_t local_port(int fd) {
    struct sockaddr_storage addr;
    socklen_t len = sizeof addr;
    if (getsockname(fd, (struct sockaddr *)&addr, &len) != 0) {
        return 0;
    }
    if (addr.ss_family == AF_INET) {
        return ntohs(((struct sockaddr_in *)&addr)->sin_port);
    }
    return addr.ss_family == AF_INET6 ? ntohs(((struct sockaddr_in6 *)&addr)->sin6_port) : 0;
}

static struct nl_accept_guard *find_guard(int listener) {
    if (guards == NULL) {
        return NULL;
    }
    uint16_t port = local_port(listener);
    struct nl_accept_guard *guard = guards;
    while (guard != NULL && guard->port != port) {
        guard = guard->next;
    }
    return guard;
}

static ino_t inode_of(int fd) {
    struct stat st;
    return fstat(fd, &st) == 0 ? st.st_ino : 0;
}

// ---- the cap ---------------------------------------------------------------

static void sweep(struct nl_accept_guard *guard) {
    uint64_t now = nl_clock_mono_ms();
    if (now - guard->swept_ms < SWEEP_INTERVAL_MS) {
        return;
    }
    guard->swept_ms = now;
    for (size_t fd = 0; fd < guard->fd_max; fd++) {
        struct tracked *t = &guard->by_fd[fd];
        if (t->inode != 0 && inode_of((int)fd) != t->inode) {
            t->inode = 0;
            guard->count--;
        }
    }
}

static bool grow(struct nl_accept_guard *guard, size_t fd) {
    if (fd < guard->fd_max) {
        return true;
    }
    size_t fd_max = (fd + 1) * 2;
    struct tracked *by_fd = realloc(guard->by_fd, fd_max * sizeof *by_fd);
    if (by_fd == NULL) {
        return false;
    }
    for (size_t i = guard->fd_max; i < fd_max; i++) {
        by_fd[i].inode = 0;
    }
    guard->by_fd = by_fd;
    guard->fd_max = fd_max;
    return true;
}

// Closes a waiting connection. False: the queue is short.
static bool shed(struct nl_accept_guard *guard, struct nl_accept_queue *queue) {
    int fd = nl_accept_queue_shed(queue);
    if (fd >= 0 && (size_t)fd < guard->fd_max && guard->by_fd[fd].inode != 0) {
        guard->by_fd[fd].inode = 0;
        guard->count--;
    }
    guard->refused += fd >= 0;
    return fd >= 0;
}

// Whether the new connection fits under the cap; then it is counted.
static bool admit(struct nl_accept_guard *guard, int fd) {
    if (guard == NULL || guard->max == 0) {
        return true;
    }
    if (!grow(guard, (size_t)fd)) {
        return false;
    }
    struct tracked *t = &guard->by_fd[fd];
    if (t->inode != 0) {  // its descriptor was used again, so the old connection is closed
        t->inode = 0;
        guard->count--;
    }
    if (guard->count >= guard->max) {
        sweep(guard);
    }
    for (size_t i = 0; i < LISTENERS_MAX && guard->count >= guard->max; i++) {
        shed(guard, &guard->listeners[i].queue);
    }
    if (guard->count >= guard->max) {
        return false;
    }
    t->inode = inode_of(fd);
    guard->count++;
    return true;
}

// ---- a row without end -------------------------------------------------------

void nl_accept_guard_opens(struct nl_accept_guard *guard) {
    nl_poll_note(guard != NULL ? guard->polled : NULL, LISTENERS_MAX);
}

static struct listener *listener_of(struct nl_accept_guard *guard, int fd) {
    for (size_t i = 0; guard != NULL && i < LISTENERS_MAX; i++) {
        if (guard->polled[i].is && guard->polled[i].fd == fd) {
            return &guard->listeners[i];
        }
    }
    return NULL;
}
// ---- descriptors run out ---------------------------------------------------

// Accepts the connection that waits with the reserve's descriptor and closes it. False: none
// waits, or the reserve is used up.
static bool drain_one(int listener) {
    if (reserve < 0) {
        return false;
    }
    close(reserve);
    reserve = -1;
    int fd = real_accept4(listener, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
    if (fd >= 0) {
        close(fd);
    }
    refill_reserve();
    return fd >= 0;
}

static void count_refused(struct nl_accept_guard *guard) {
    if (guard != NULL) {
        guard->refused++;
    }
}

// Of what accept(2) names, this is the caller's own, or says that its listener is closed. All else
// belongs to the one connection, or passes: it is no reason to stop listening.
static bool is_callers(int error) {
    return error == EAGAIN || error == EWOULDBLOCK || error == EBADF || error == EFAULT ||
           error == EINVAL || error == ENOTSOCK;
}

// One turn: a descriptor, -1 with errno, or -2 for "refused one, try again".
static int accept_once(struct nl_accept_guard *guard, int listener, struct sockaddr *addr,
                       socklen_t *len, int flags, const void **ret_lane) {
    int fd = real_accept4(listener, addr, len, flags);
    if (fd >= 0) {
        bool admitted = admit(guard, fd);
        if (admitted && (guard == NULL || guard->strangers == NULL ||
                         nl_preauth_guard_accepted(guard->strangers, fd, ret_lane))) {
            nl_tcp_repeat_soon(fd);
            return fd;
        }
        if (!admitted) {
            count_refused(guard);
        }
        close(fd);
        return -2;
    }
    if (errno != EMFILE && errno != ENFILE) {
        return -1;
    }
    if (drain_one(listener)) {
        count_refused(guard);
        return -2;
    }
    errno = EAGAIN;
    return -1;
}

// -1: EAGAIN for every error that passes. Who still waits then is taken with the next one to come,
// if the caller asks for changes only (gRPC), else at its next look.
static int accept_guarded(struct nl_accept_guard *guard, int listener, struct sockaddr *addr,
                          socklen_t *len, int flags, int *ret_failure) {
    socklen_t room = len != NULL ? *len : 0;
    const void *lane;
    for (int failures = 0; failures < FAILURES_MAX;) {
        if (len != NULL) {
            *len = room;
        }
        int fd = accept_once(guard, listener, addr, len, flags, &lane);
        if (fd >= 0 && guard != NULL && guard->strangers != NULL) {
            nl_preauth_guard_admit_now(guard->strangers, fd);
        }
        if (fd >= 0 || (fd == -1 && is_callers(errno))) {
            return fd;
        }
        if (fd == -1) {
            *ret_failure = errno;
            failures++;
        }
    }
    errno = EAGAIN;
    return -1;
}

// ---- in turn -----------------------------------------------------------------

// From the kernel's queue to ours. Returns what the kernel said in the end; 0: more may wait there.
static int take(struct nl_accept_guard *guard, struct nl_accept_queue *queue, int listener,
                int flags, int *ret_failure) {
    int failures = 0;
    nl_accept_queue_sweep(queue, nl_clock_mono_ms());
    for (unsigned i = 0; i < TAKE_MAX; i++) {
        if (nl_accept_queue_overflows(queue) && shed(guard, queue)) {
            continue;
        }
        struct sockaddr_storage address;
        socklen_t len = sizeof address;
        const void *lane = NULL;
        int fd = accept_once(guard, listener, (struct sockaddr *)&address, &len, flags, &lane);
        if (fd >= 0 && !nl_accept_queue_push(queue, fd, &address, len, lane, nl_clock_mono_ms())) {
            close(fd);
        } else if (fd == -1 && is_callers(errno)) {
            return errno;
        } else if (fd == -1) {
            *ret_failure = errno;
            if (++failures == FAILURES_MAX) {
                return EAGAIN;
            }
        }
    }
    return 0;
}

// gRPC hears that somebody waits, even if the kernel has nobody any more.
static bool ring(const struct nl_polled *polled, struct listener *l) {
    if (l->bell <= 0) {
        l->bell = nl_poll_bell(polled);
    }
    if (l->bell > 0) {
        nl_poll_ring(l->bell);
    }
    return l->bell > 0;
}

// gRPC takes connections for as long as one waits, and does nothing else meanwhile: while many
// come, nobody is served. So it is told that none waits, and looks again after the others' turn.
static int accept_in_turn(struct nl_accept_guard *guard, struct listener *l, int listener,
                          struct sockaddr *addr, socklen_t *len, int flags, int *ret_failure) {
    const struct nl_polled *polled = &guard->polled[l - guard->listeners];
    int error = EAGAIN, fd = -1;
    if (l->row < ROW_MAX || !ring(polled, l)) {
        bool takes = l->row == 0 || l->queue.n == 0;
        error = takes ? take(guard, &l->queue, listener, flags, ret_failure) : EAGAIN;
        fd = nl_accept_queue_pop(&l->queue, addr, len, nl_clock_mono_ms());
        // The kernel may have more.
        if (fd < 0 && (error == 0 || !takes)) {
            ring(polled, l);
        }
    }
    l->row = fd >= 0 ? l->row + 1 : 0;
    errno = error != 0 ? error : EAGAIN;
    return fd;
}

static void log_failure(int error) {
    static struct nl_log_limit limit;
    static pthread_mutex_t limit_mutex = PTHREAD_MUTEX_INITIALIZER;
    pthread_mutex_lock(&limit_mutex);
    nl_log_limited(&limit, nl_clock_mono_ms(), 1, LOG_PERIOD_MS, NL_LOG_WARN, "grpc",
                   "can't accept a connection; still listening", "reason", strerror(error), NULL);
    pthread_mutex_unlock(&limit_mutex);
}

static bool is_nonblocking(int fd) {
    int flags = fcntl(fd, F_GETFL);
    return flags >= 0 && (flags & O_NONBLOCK) != 0;
}

// A blocking listener is left alone: with the mutex held it would block everybody.
__attribute__((visibility("default"))) int accept4(int listener, struct sockaddr *addr,
                                                   socklen_t *restrict len, int flags) {
    if (!is_nonblocking(listener)) {
        return real_accept4(listener, addr, len, flags);
    }
    int failure = 0;
    pthread_mutex_lock(&mutex);
    refill_reserve();
    struct nl_accept_guard *guard = find_guard(listener);
    struct listener *l = listener_of(guard, listener);
    int fd = l != NULL ? accept_in_turn(guard, l, listener, addr, len, flags, &failure)
                       : accept_guarded(guard, listener, addr, len, flags, &failure);
    int error = errno;
    enum nl_header_guard_mode headers = guard != NULL ? guard->headers : NL_HEADER_GUARD_OFF;
    pthread_mutex_unlock(&mutex);
    if (!nl_header_guard_accepted(fd, headers)) {
        close(fd);
        fd = -1;
        failure = ENOMEM;
        error = EINTR;  // gRPC continues with the next connection
    }
    if (failure != 0) {
        log_failure(failure);
    }
    errno = error;
    return fd;
}

// ---- servers ---------------------------------------------------------------

struct nl_accept_guard *nl_accept_guard_new(void) {
    return calloc(1, sizeof(struct nl_accept_guard));
}

void nl_accept_guard_watch(struct nl_accept_guard *guard, uint16_t port, uint32_t connections_max,
                           struct nl_preauth_guard *strangers, enum nl_header_guard_mode headers) {
    pthread_mutex_lock(&mutex);
    guard->headers = headers;
    guard->port = port;
    guard->max = connections_max;
    guard->strangers = strangers;
    for (size_t i = 0; strangers != NULL && i < LISTENERS_MAX && guard->polled[i].is; i++) {
        nl_accept_queue_open(&guard->listeners[i].queue);
        guard->listeners[i].queue.may_come = nl_preauth_guard_admit;
        guard->listeners[i].queue.user = strangers;
    }
    refill_reserve();
    guard->next = guards;
    guards = guard;
    pthread_mutex_unlock(&mutex);
}

void nl_accept_guard_free(struct nl_accept_guard *guard) {
    if (guard == NULL) {
        return;
    }
    pthread_mutex_lock(&mutex);
    struct nl_accept_guard **link = &guards;
    while (*link != NULL && *link != guard) {
        link = &(*link)->next;
    }
    if (*link != NULL) {
        *link = guard->next;
    }
    pthread_mutex_unlock(&mutex);
    for (size_t i = 0; i < LISTENERS_MAX; i++) {
        nl_accept_queue_close(&guard->listeners[i].queue);
        if (guard->listeners[i].bell > 0) {
            close(guard->listeners[i].bell);
        }
    }
    free(guard->by_fd);
    free(guard);
}

bool nl_accept_guard_tick(struct nl_accept_guard *guard) {
    bool more = false;
    pthread_mutex_lock(&mutex);
    for (size_t i = 0; guard != NULL && i < LISTENERS_MAX; i++) {
        struct listener *l = &guard->listeners[i];
        more = (l->queue.n > 0 && ring(&guard->polled[i], l)) || more;
    }
    pthread_mutex_unlock(&mutex);
    return more;
}

uint64_t nl_accept_guard_queued(const struct nl_accept_guard *guard, uint64_t *ret_backlog_ms) {
    uint64_t n = 0;
    *ret_backlog_ms = 0;
    pthread_mutex_lock(&mutex);
    for (size_t i = 0; i < LISTENERS_MAX; i++) {
        const struct nl_accept_queue *queue = &guard->listeners[i].queue;
        n += queue->n;
        if (queue->backlog_ms > *ret_backlog_ms) {
            *ret_backlog_ms = queue->backlog_ms;
        }
    }
    pthread_mutex_unlock(&mutex);
    return n;
}

uint64_t nl_accept_guard_refused(const struct nl_accept_guard *guard) {
    pthread_mutex_lock(&mutex);
    uint64_t refused = guard->refused;
    pthread_mutex_unlock(&mutex);
    return refused;
}
