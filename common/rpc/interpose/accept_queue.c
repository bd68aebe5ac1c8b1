#include "common/rpc/interpose/accept_queue.h"

#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>
#include <utlist.h>

// In a shorter queue nobody has waited for long enough to give up.
enum { LONG_QUEUE = 64 };
// Closed at a stretch; each takes some ten microseconds.
enum { CLOSES_MAX = 64 };
// More than a caller sends before it hears from the server.
enum { UNREAD_BYTES_MAX = 16 * 1024 };

struct nl_accepted {
    struct nl_accepted *prev, *next;
    int fd;
    socklen_t len;
    struct sockaddr_storage address;
};

struct nl_accept_lane {
    struct nl_accept_lane *prev, *next;
    const void *key;
    struct nl_accepted *waiting;  // never empty
};

static struct nl_accept_lane *lane_of(struct nl_accept_queue *queue, const void *key) {
    struct nl_accept_lane *lane;
    LL_SEARCH_SCALAR(queue->lanes, lane, key, key);
    if (lane == NULL && (lane = calloc(1, sizeof *lane)) != NULL) {
        lane->key = key;
        DL_APPEND(queue->lanes, lane);
    }
    return lane;
}

bool nl_accept_queue_push(struct nl_accept_queue *queue, int fd,
                          const struct sockaddr_storage *address, socklen_t len, const void *lane) {
    struct nl_accepted *x = malloc(sizeof *x);
    struct nl_accept_lane *own = x != NULL && lane != NULL ? lane_of(queue, lane) : NULL;
    if (x == NULL || (lane != NULL && own == NULL)) {
        free(x);
        return false;
    }
    struct nl_accepted **list = own != NULL ? &own->waiting : &queue->few;
    *x = (struct nl_accepted){.fd = fd, .len = len, .address = *address};
    DL_APPEND(*list, x);
    queue->n++;
    return true;
}

// Returns its descriptor.
static int take_out(struct nl_accept_queue *queue, struct nl_accepted **list,
                    struct nl_accepted *x) {
    int fd = x->fd;
    DL_DELETE(*list, x);
    queue->n--;
    free(x);
    return fd;
}

// To the end of the lanes, or away with it if it is empty.
static void end_turn(struct nl_accept_queue *queue, struct nl_accept_lane *lane) {
    DL_DELETE(queue->lanes, lane);
    if (lane->waiting != NULL) {
        DL_APPEND(queue->lanes, lane);
    } else {
        free(lane);
    }
}

static bool has_gone(int fd) {
    struct pollfd p = {.fd = fd, .events = POLLRDHUP};
    return poll(&p, 1, 0) > 0 && (p.revents & POLLNVAL) == 0;
}

static bool may_come(const struct nl_accept_queue *queue, int fd, bool of_many) {
    return queue->may_come == NULL || queue->may_come(queue->user, fd, of_many);
}

static int pop_first(struct nl_accept_queue *queue, struct nl_accepted **list,
                     struct sockaddr *address, socklen_t *len) {
    size_t closes = 0;
    while (*list != NULL && queue->n > LONG_QUEUE && closes++ < CLOSES_MAX &&
           has_gone((*list)->fd)) {
        close(take_out(queue, list, *list));
    }
    const struct nl_accepted *x = *list;
    if (x == NULL || !may_come(queue, x->fd, list != &queue->few)) {
        return -1;
    }
    if (address != NULL && len != NULL) {
        memcpy(address, &x->address, x->len < *len ? x->len : *len);
        *len = x->len;
    }
    return take_out(queue, list, *list);
}

static size_t count_lanes(const struct nl_accept_queue *queue) {
    const struct nl_accept_lane *lane;
    size_t n = 0;
    DL_COUNT(queue->lanes, lane, n);
    return n;
}

int nl_accept_queue_pop(struct nl_accept_queue *queue, struct sockaddr *address, socklen_t *len) {
    int fd = pop_first(queue, &queue->few, address, len);
    for (size_t left = fd < 0 ? count_lanes(queue) : 0; fd < 0 && left > 0; left--) {
        struct nl_accept_lane *lane = queue->lanes;
        fd = pop_first(queue, &lane->waiting, address, len);
        end_turn(queue, lane);
    }
    return fd;
}

static bool is_useless(int fd) {
    int unread = 0;
    return has_gone(fd) || (ioctl(fd, FIONREAD, &unread) == 0 && unread > UNREAD_BYTES_MAX);
}

bool nl_accept_queue_sweep(struct nl_accept_queue *queue) {
    size_t closes = 0;
    for (size_t left = count_lanes(queue); left > 0 && closes < CLOSES_MAX; left--) {
        struct nl_accept_lane *lane = queue->lanes;
        struct nl_accepted *x, *next;
        DL_FOREACH_SAFE (lane->waiting, x, next) {
            if (closes < CLOSES_MAX && is_useless(x->fd)) {
                close(take_out(queue, &lane->waiting, x));
                closes++;
            }
        }
        end_turn(queue, lane);
    }
    return closes == CLOSES_MAX;
}

void nl_accept_queue_close(struct nl_accept_queue *queue) {
    int fd;
    queue->may_come = NULL;
    while ((fd = nl_accept_queue_pop(queue, NULL, NULL)) >= 0) {
        close(fd);
    }
}
