#include "common/rpc/interpose/accept_queue.h"

#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/ioctl.h>
#include <sys/syscall.h>
#include <unistd.h>
#include <utlist.h>

#include "common/rpc/interpose/tls_hooks.h"

enum {
    LONG_QUEUE = 64,
    QUEUE_MAX = 16384,
    QUEUE_BYTES_MAX = 48 << 20,
    UNREAD_BYTES_MAX = 16 << 10,  // more than a client sends before the server's first reply
    BATCH = 256,                  // connections examined or closed in one call
    // Once the oldest connection has waited this long, the newest is served first. An agent tries a
    // second node after 500 ms.
    NEWEST_FIRST_MS = 250,
    BACKLOG_MS = 1000,
    SILENT_MS_MAX = 10000,
};

struct nl_accepted {
    struct nl_accepted *prev, *next;
    struct nl_accept_lane *lane;  // NULL until the client has sent data
    const void *key;
    int fd, unread;
    bool priority;
    uint64_t since_ms;  // when the connection entered its current list
    socklen_t len;
    struct sockaddr_storage address;
};

void nl_accept_queue_open(struct nl_accept_queue *queue) {
    int fd = epoll_create1(EPOLL_CLOEXEC);
    queue->epoll = fd > 0 ? fd : 0;
}

// Calls epoll_ctl as a raw system call, because the override in epoll_rearm.c would mistake this
// registration for one of gRPC's.
static bool update_epoll(const struct nl_accept_queue *queue, int op, struct nl_accepted *x) {
    struct epoll_event event = {.events = EPOLLIN | EPOLLRDHUP | EPOLLET, .data.ptr = x};
    return queue->epoll != 0 && syscall(SYS_epoll_ctl, queue->epoll, op, x->fd, &event) == 0;
}

// ---- lanes -----------------------------------------------------------------

static struct nl_accept_lane *find_or_add_lane(struct nl_accept_queue *queue, const void *key) {
    struct nl_accept_lane *lane;
    LL_SEARCH_SCALAR(queue->lanes, lane, key, key);
    if (lane == NULL && key != NULL && (lane = calloc(1, sizeof *lane)) != NULL) {
        lane->key = key;
        DL_APPEND(queue->lanes, lane);
    }
    return lane != NULL ? lane : &queue->shared;
}

static void enter_lane(struct nl_accept_queue *queue, struct nl_accepted *x, uint64_t now_ms) {
    DL_DELETE(queue->silent, x);
    x->lane = find_or_add_lane(queue, x->key);
    x->priority = nl_tls_hooks_asks_priority(x->fd);
    x->since_ms = now_ms;
    DL_APPEND(x->lane->waiting[x->priority], x);
}

// Removes the connection from the queue and returns its descriptor. Frees its lane if the lane
// becomes empty.
static int remove_connection(struct nl_accept_queue *queue, struct nl_accepted *x) {
    struct nl_accept_lane *lane = x->lane;
    struct nl_accepted **list = lane != NULL ? &lane->waiting[x->priority] : &queue->silent;
    int fd = x->fd;
    update_epoll(queue, EPOLL_CTL_DEL, x);
    DL_DELETE(*list, x);
    queue->n--;
    queue->unread_bytes -= (size_t)x->unread;
    free(x);
    if (lane != NULL && lane != &queue->shared && lane->waiting[0] == NULL &&
        lane->waiting[1] == NULL) {
        DL_DELETE(queue->lanes, lane);
        free(lane);
    }
    return fd;
}

static void update_unread_bytes(struct nl_accept_queue *queue, struct nl_accepted *x) {
    queue->unread_bytes -= (size_t)x->unread;
    (void)ioctl(x->fd, FIONREAD, &x->unread);
    queue->unread_bytes += (size_t)x->unread;
}

bool nl_accept_queue_push(struct nl_accept_queue *queue, int fd,
                          const struct sockaddr_storage *address, socklen_t len, const void *lane,
                          uint64_t now_ms) {
    struct nl_accepted *x = malloc(sizeof *x);
    if (x == NULL) {
        return false;
    }
    *x = (struct nl_accepted){
        .key = lane, .fd = fd, .since_ms = now_ms, .len = len, .address = *address};
    DL_APPEND(queue->silent, x);
    queue->n++;
    update_unread_bytes(queue, x);
    if (!update_epoll(queue, EPOLL_CTL_ADD, x) || x->unread > 0) {
        enter_lane(queue, x, now_ms);
    }
    return true;
}

// ---- whose turn it is ------------------------------------------------------

static bool may_admit(const struct nl_accept_queue *queue, const struct nl_accepted *x) {
    enum nl_accept_kind kind = x->priority ? NL_ACCEPT_PRIORITY : NL_ACCEPT_NORMAL;
    return queue->may_come == NULL || queue->may_come(queue->user, x->fd, x->key != NULL,
                                                      x->lane != NULL ? kind : NL_ACCEPT_SILENT);
}

static struct nl_accepted *admit_from_list(struct nl_accept_queue *queue,
                                           struct nl_accepted *oldest, uint64_t now_ms) {
    if (oldest == NULL) {
        return NULL;
    }
    if (now_ms - oldest->since_ms >= BACKLOG_MS) {
        queue->backlog_ms = now_ms;
    }
    struct nl_accepted *x = now_ms - oldest->since_ms >= NEWEST_FIRST_MS ? oldest->prev : oldest;
    return may_admit(queue, x) ? x : NULL;
}

static struct nl_accepted *admit_from_lane(struct nl_accept_queue *queue,
                                           struct nl_accept_lane *lane, uint64_t now_ms) {
    struct nl_accepted *x = admit_from_list(queue, lane->waiting[!lane->served_priority], now_ms);
    if (x == NULL) {
        x = admit_from_list(queue, lane->waiting[lane->served_priority], now_ms);
    }
    if (x != NULL) {
        lane->served_priority = x->priority;
        queue->served_shared = lane == &queue->shared;
    }
    return x;
}

static struct nl_accepted *admit_from_lanes(struct nl_accept_queue *queue, uint64_t now_ms) {
    for (struct nl_accept_lane *lane = queue->lanes; lane != NULL; lane = lane->next) {
        struct nl_accepted *x = admit_from_lane(queue, lane, now_ms);
        if (x != NULL) {
            DL_DELETE(queue->lanes, lane);
            DL_APPEND(queue->lanes, lane);
            return x;
        }
    }
    return NULL;
}

static struct nl_accepted *admit_next(struct nl_accept_queue *queue, uint64_t now_ms) {
    struct nl_accepted *x = queue->served_shared ? admit_from_lanes(queue, now_ms) : NULL;
    if (x == NULL) {
        x = admit_from_lane(queue, &queue->shared, now_ms);
    }
    if (x == NULL && !queue->served_shared) {
        x = admit_from_lanes(queue, now_ms);
    }
    if (x == NULL && queue->silent != NULL && may_admit(queue, queue->silent)) {
        x = queue->silent;
    }
    return x;
}

// Returns true if the client has hung up and no longer expects a reply. A client may close its
// sending side right after a request and still wait for the reply, so a hang-up counts only if the
// queue is long or the connection has waited for a while.
static bool has_client_given_up(const struct nl_accept_queue *queue, const struct nl_accepted *x,
                                uint64_t now_ms) {
    struct pollfd p = {.fd = x->fd, .events = POLLRDHUP};
    return (queue->n > LONG_QUEUE || now_ms - x->since_ms >= NEWEST_FIRST_MS) &&
           poll(&p, 1, 0) > 0 && (p.revents & POLLNVAL) == 0;
}

int nl_accept_queue_pop(struct nl_accept_queue *queue, struct sockaddr *address, socklen_t *len,
                        uint64_t now_ms) {
    struct nl_accepted *x = admit_next(queue, now_ms);
    for (int i = 0; i < BATCH && x != NULL && has_client_given_up(queue, x, now_ms); i++) {
        close(remove_connection(queue, x));
        x = admit_next(queue, now_ms);
    }
    if (x == NULL) {
        return -1;
    }
    if (address != NULL && len != NULL) {
        memcpy(address, &x->address, x->len < *len ? x->len : *len);
        *len = x->len;
    }
    return remove_connection(queue, x);
}

// ---- connections that will not be served -----------------------------------

// Polls the newest silent connections directly, so that the first bytes of a client with priority
// do not wait behind thousands of other events.
static void check_newest_silent(struct nl_accept_queue *queue, uint64_t now_ms) {
    struct nl_accepted *x = queue->silent != NULL ? queue->silent->prev : NULL;
    for (int i = 0; i < BATCH && x != NULL; i++) {
        struct nl_accepted *older = x != queue->silent ? x->prev : NULL;
        update_unread_bytes(queue, x);
        if (x->unread > 0) {
            enter_lane(queue, x, now_ms);
        }
        x = older;
    }
}

void nl_accept_queue_sweep(struct nl_accept_queue *queue, uint64_t now_ms) {
    struct epoll_event events[BATCH];
    int n = queue->epoll != 0 && queue->n > 0 ? epoll_wait(queue->epoll, events, BATCH, 0) : 0;
    for (int i = 0; i < n; i++) {
        struct nl_accepted *x = events[i].data.ptr;
        update_unread_bytes(queue, x);
        if (has_client_given_up(queue, x, now_ms) ||
            (x->key != NULL && x->unread > UNREAD_BYTES_MAX)) {
            close(remove_connection(queue, x));
        } else if (x->lane == NULL) {
            enter_lane(queue, x, now_ms);
        }
    }
    if (n == BATCH) {
        check_newest_silent(queue, now_ms);
    }
    while (n++ < BATCH && queue->silent != NULL &&
           // NOLINTNEXTLINE(clang-analyzer-unix.Malloc): it cannot tell which list holds an entry
           now_ms - queue->silent->since_ms >= SILENT_MS_MAX) {
        close(remove_connection(queue, queue->silent));
    }
}

bool nl_accept_queue_overflows(const struct nl_accept_queue *queue) {
    return queue->n > QUEUE_MAX || queue->unread_bytes > QUEUE_BYTES_MAX;
}

// Closes the oldest connection, preferably one from an address with many connections. Returns the
// closed descriptor, or -1 if the queue is empty.
static int close_least_useful(struct nl_accept_queue *queue) {
    const struct nl_accept_lane *lane = queue->lanes != NULL ? queue->lanes : &queue->shared;
    struct nl_accepted *candidates[] = {queue->silent, lane->waiting[0], lane->waiting[1]};
    struct nl_accepted *x = NULL;
    for (size_t i = 0; i < sizeof candidates / sizeof candidates[0]; i++) {
        if (x == NULL || (candidates[i] != NULL && candidates[i]->since_ms < x->since_ms)) {
            x = candidates[i];
        }
    }
    if (x == NULL) {
        return -1;
    }
    // NOLINTNEXTLINE(clang-analyzer-unix.Malloc): it cannot tell which list holds an entry
    int fd = remove_connection(queue, x);
    close(fd);
    return fd;
}

int nl_accept_queue_shed(struct nl_accept_queue *queue) {
    return queue->n > LONG_QUEUE ? close_least_useful(queue) : -1;
}

void nl_accept_queue_close(struct nl_accept_queue *queue) {
    while (queue->n > 0) {
        close_least_useful(queue);
    }
    if (queue->epoll != 0) {
        close(queue->epoll);
        queue->epoll = 0;
    }
}
