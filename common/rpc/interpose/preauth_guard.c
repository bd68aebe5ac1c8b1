#include "common/rpc/interpose/preauth_guard.h"

#include <arpa/inet.h>
#include <assert.h>
#include <errno.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>
#include <utlist.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/config/value.h"
#include "common/net/preauth.h"
#include "common/rpc/interpose/epoll_rearm.h"
#include "common/rpc/interpose/header_guard.h"

// The most bytes read from one unauthenticated connection before the others get a turn. The limit
// fits the headers of only a few calls, because a call costs far more to process than the same
// amount of message data.
#define TURN_BYTES 2048
// Reading stops while this many calls wait for authentication, so that the loop has time for other
// work. It resumes when half are left.
#define UNJUDGED_MAX 64
// Bytes read per tick (12 MiB/s). Once this budget is spent, connections that have sent unusually
// much data wait for the next tick.
#define TICK_BYTES (128u << 10)
// Bytes read per tick from all connections that may be sending many calls. Current gRPC reads on
// threads of its own, and creates those calls long before UNJUDGED_MAX could count them.
#define CALLS_TICK_BYTES 4096
// A refused connection stays open and unread for this long. A caller that reconnects at once would
// otherwise keep the server busy with handshakes.
#define HOLD_MS 2000
// While the server is throttled, it admits THROTTLE_BURST connections without priority at once, and
// then one every THROTTLE_EVERY_MS.
#define THROTTLE_BURST 50
#define THROTTLE_EVERY_MS 40
// The size of the `marks` table, which shows without a lock whether a descriptor may be
// unauthenticated. Higher descriptors share an entry, which only costs an extra hash lookup.
#define MARKS 65536

struct guarded {
    struct nl_preauth_conn stranger;
    struct nl_polled polled;
    size_t turn_bytes;
    bool waits;
    struct guarded *wait_prev, *wait_next;
    const char *offense;  // why the connection is held; NULL: it is not
    uint64_t close_at_ms;
    struct guarded *held_prev, *held_next;
};

struct nl_preauth_guard {
    struct nl_preauth strangers;
    atomic_uint count;
    unsigned unjudged;  // calls that await authentication
    // Paused connections, which wait for `unjudged` to fall or for the next tick.
    struct guarded *waiting;
    struct guarded *held;  // refused connections, the oldest first
    uint64_t tick_ms;      // start of the current tick
    size_t tick_bytes;
    size_t calls_tick_bytes;  // the part that counts toward CALLS_TICK_BYTES
    uv_async_t *waits;        // NULL: not started
    bool throttled;
    // When the throttle will allow a full THROTTLE_BURST of connections again.
    uint64_t refilled_ms;
    uint64_t closed;
    struct nl_preauth_guard *prev, *next;
};

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static struct nl_preauth_guard *guards;
static atomic_ushort marks[MARKS];  // unauthenticated connections by descriptor

static atomic_ushort *mark_for_fd(int fd) {
    return &marks[(unsigned)fd % MARKS];
}

static bool may_be_unauthenticated(int fd) {
    return fd >= 0 && atomic_load_explicit(mark_for_fd(fd), memory_order_relaxed) != 0;
}

// ---- peer addresses ----------------------------------------------------------

static bool parse_peer_address(const char *text, struct nl_preauth_peer *ret) {
    char host[INET6_ADDRSTRLEN + 1];
    const char *colon = strrchr(text, ':');
    uint64_t port;
    if (colon == NULL || nl_parse_u64(colon + 1, &port) != NL_OK || port > UINT16_MAX) {
        return false;
    }
    size_t bracket = text[0] == '[';
    size_t len = strcspn(text + bracket, bracket ? "%]" : ":");
    if (len >= sizeof host - 7) {
        return false;
    }
    snprintf(host, sizeof host, "%s%.*s", bracket ? "" : "::ffff:", (int)len, text + bracket);
    *ret = (struct nl_preauth_peer){.port = htons((uint16_t)port)};
    return inet_pton(AF_INET6, host, &ret->address) == 1;
}

static bool get_socket_peer(int fd, struct nl_preauth_peer *ret) {
    struct sockaddr_storage from = {.ss_family = AF_UNSPEC};
    socklen_t len = sizeof from;
    return getpeername(fd, (struct sockaddr *)&from, &len) == 0 &&
           nl_preauth_peer_of((struct sockaddr *)&from, ret);
}

// ---- closing connections -------------------------------------------------------

static struct guarded *as_guarded(struct nl_preauth_conn *x) {
    return (void *)((char *)x - offsetof(struct guarded, stranger));
}

static bool has_unread_data(const struct nl_preauth_conn *x) {
    int bytes = 0;
    return ioctl(x->fd, FIONREAD, &bytes) == 0 && bytes > 0;
}

static void shut_down_connection(const struct nl_preauth_conn *x) {
    shutdown(x->fd, SHUT_RDWR);
}

// Closes a connection to stay within the limits. The caller holds the mutex and logs `report` after
// releasing it.
static void evict_connection(struct nl_preauth_guard *guard, const struct nl_preauth_conn *x,
                             struct nl_preauth_report *report) {
    shut_down_connection(x);
    guard->closed++;
    nl_preauth_note(&guard->strangers, x, report);
}

static void evict_over_budget(struct nl_preauth_guard *guard, struct nl_preauth_report *report) {
    uint64_t now = nl_clock_mono_ms();
    struct nl_preauth_conn *x;
    while ((x = nl_preauth_shut(&guard->strangers, now)) != NULL) {
        evict_connection(guard, x, report);
    }
}

static void log_evictions(const struct nl_preauth_report *report) {
    nl_preauth_tell(report, "grpc");
}

// Stops reading from the connection until the event loop resumes it. The caller holds the mutex.
static void pause_connection(struct nl_preauth_guard *guard, struct guarded *x) {
    if (!x->waits) {
        x->waits = true;
        if (guard->waiting == NULL && guard->waits != NULL) {
            uv_async_send(guard->waits);
        }
        DL_APPEND2(guard->waiting, x, wait_prev, wait_next);
    }
}

// Lets gRPC read from a paused connection again. The caller holds the mutex.
static void resume_connection(struct nl_preauth_guard *guard, struct guarded *x) {
    if (x->waits) {
        x->waits = false;
        DL_DELETE2(guard->waiting, x, wait_prev, wait_next);
        nl_epoll_rearm(&x->polled);
    }
}

// Resumes only as many connections as one tick can serve. The caller holds the mutex.
static void resume_paused_batch(struct nl_preauth_guard *guard) {
    for (size_t i = 0; i < TICK_BYTES / TURN_BYTES && guard->waiting != NULL; i++) {
        resume_connection(guard, guard->waiting);
    }
}

// The caller holds the mutex.
static void end_hold(struct nl_preauth_guard *guard, struct guarded *x) {
    if (x->offense != NULL) {
        x->offense = NULL;
        DL_DELETE2(guard->held, x, held_prev, held_next);
    }
}

// Closes the refused connections whose time is over. The caller holds the mutex.
static void close_held(struct nl_preauth_guard *guard, struct nl_preauth_report *report) {
    uint64_t now = nl_clock_mono_ms();
    struct guarded *x;
    while ((x = guard->held) != NULL && now >= x->close_at_ms) {
        if (nl_preauth_shut_one(&guard->strangers, &x->stranger)) {
            evict_connection(guard, &x->stranger, report);
            report->offense = x->offense;
        }
        end_hold(guard, x);
    }
}

// Stops tracking the connection, which may be NULL. The caller holds the mutex.
static void untrack_connection(struct nl_preauth_guard *guard, struct nl_preauth_conn *x) {
    if (x != NULL) {
        atomic_fetch_sub(mark_for_fd(x->fd), 1);
        atomic_fetch_sub(&guard->count, 1);
        resume_connection(guard, as_guarded(x));
        end_hold(guard, as_guarded(x));
        nl_preauth_remove(&guard->strangers, x);
        free(as_guarded(x));
    }
}

// Finds the unauthenticated connection with this descriptor, and its guard. The caller holds the
// mutex.
static struct nl_preauth_conn *find_connection(int fd, struct nl_preauth_guard **ret_guard) {
    struct nl_preauth_guard *guard;
    DL_FOREACH (guards, guard) {
        struct nl_preauth_conn *x = nl_preauth_at(&guard->strangers, fd);
        if (x != NULL) {
            *ret_guard = guard;
            return x;
        }
    }
    return NULL;
}

// ---- the program's recvmsg and close -------------------------------------------

enum turn { TURN_READ, TURN_LATER, TURN_OVER };

// gRPC reads from a connection for as long as data arrives, and does nothing else meanwhile.
// Unauthenticated connections therefore take turns: recvmsg reports no data, gRPC serves the
// others, and epoll is rearmed to report the connection again.
static bool must_pause_reading(struct nl_preauth_guard *guard, const struct nl_preauth_conn *x) {
    bool is_spent = (guard->tick_bytes >= TICK_BYTES && nl_preauth_is_large(x)) ||
                    (guard->calls_tick_bytes >= CALLS_TICK_BYTES && nl_preauth_may_flood_calls(x));
    if (is_spent && guard->waits != NULL) {
        uint64_t now = nl_clock_mono_ms();
        if (now - guard->tick_ms < NL_PREAUTH_TICK_MS) {
            return true;
        }
        guard->tick_ms = now;
        guard->tick_bytes = guard->calls_tick_bytes = 0;
    }
    return guard->unjudged >= UNJUDGED_MAX;
}

static enum turn decide_read_turn(int fd) {
    struct nl_preauth_guard *guard;
    enum turn turn = TURN_READ;
    pthread_mutex_lock(&mutex);
    struct nl_preauth_conn *x = find_connection(fd, &guard);
    if (x != NULL && x->shut) {  // report end of file even if data is pending
        turn = TURN_OVER;
    } else if (x != NULL && as_guarded(x)->offense != NULL) {
        turn = TURN_LATER;
    } else if (x != NULL && as_guarded(x)->polled.is && must_pause_reading(guard, x)) {
        pause_connection(guard, as_guarded(x));
        turn = TURN_LATER;
    } else if (x != NULL && as_guarded(x)->turn_bytes >= TURN_BYTES) {
        as_guarded(x)->turn_bytes = 0;
        turn = nl_epoll_rearm(&as_guarded(x)->polled) ? TURN_LATER : TURN_READ;
    }
    pthread_mutex_unlock(&mutex);
    return turn;
}

static void count_received_bytes(int fd, size_t bytes) {
    struct nl_preauth_guard *guard;
    struct nl_preauth_report report = {.closed = 0};
    pthread_mutex_lock(&mutex);
    struct nl_preauth_conn *x = find_connection(fd, &guard);
    if (x != NULL) {
        as_guarded(x)->turn_bytes += bytes;
        guard->tick_bytes += bytes;
        guard->calls_tick_bytes += nl_preauth_may_flood_calls(x) ? bytes : 0;
        nl_preauth_received(&guard->strangers, x, bytes, nl_clock_mono_ms());
        evict_over_budget(guard, &report);
    }
    pthread_mutex_unlock(&mutex);
    log_evictions(&report);
}

bool nl_preauth_guard_expand(int fd, size_t bytes) {
    if (!may_be_unauthenticated(fd)) {
        return true;
    }
    struct nl_preauth_guard *guard;
    pthread_mutex_lock(&mutex);
    struct nl_preauth_conn *x = find_connection(fd, &guard);
    bool fits = x == NULL || nl_preauth_may_expand(x, bytes);
    pthread_mutex_unlock(&mutex);
    if (fits) {
        count_received_bytes(fd, bytes);
    }
    return fits;
}

bool nl_preauth_guard_refuse(int fd, const char *offense) {
    struct nl_preauth_guard *guard;
    pthread_mutex_lock(&mutex);
    struct nl_preauth_conn *x = find_connection(fd, &guard);
    bool holds = x != NULL && !x->shut && guard->waits != NULL;
    if (holds) {
        struct guarded *held = as_guarded(x);
        assert(held->offense == NULL);
        held->offense = offense;
        held->close_at_ms = nl_clock_mono_ms() + HOLD_MS;
        DL_APPEND2(guard->held, held, held_prev, held_next);
        uv_async_send(guard->waits);
    }
    pthread_mutex_unlock(&mutex);
    if (!holds) {
        struct nl_preauth_report report = {.offense = offense};
        report.closed = get_socket_peer(fd, &report.peer);
        shutdown(fd, SHUT_RDWR);
        log_evictions(&report);
    }
    return holds;
}

static ssize_t recvmsg_unauthenticated(int fd, struct msghdr *message, int flags) {
    enum turn turn = decide_read_turn(fd);
    if (turn == TURN_OVER) {
        return 0;
    }
    if (turn == TURN_LATER) {
        errno = EAGAIN;
        return -1;
    }
    struct iovec *first = message->msg_iov;
    size_t room = first->iov_len, count = message->msg_iovlen;
    message->msg_iovlen = 1;
    first->iov_len = room < TURN_BYTES ? room : TURN_BYTES;
    ssize_t n = (ssize_t)syscall(SYS_recvmsg, fd, message, flags);
    int error = errno;
    message->msg_iovlen = count;
    first->iov_len = room;
    if (n > 0) {
        count_received_bytes(fd, (size_t)n);
    }
    errno = error;
    return n;
}

__attribute__((visibility("default"))) ssize_t recvmsg(int fd, struct msghdr *message, int flags) {
    ssize_t n = may_be_unauthenticated(fd) && message->msg_iovlen > 0
                    ? recvmsg_unauthenticated(fd, message, flags)
                    : (ssize_t)syscall(SYS_recvmsg, fd, message, flags);
    return n > 0 ? nl_header_guard_received(fd, message, (size_t)n) : n;
}

__attribute__((visibility("default"))) int close(int fd) {
    if (may_be_unauthenticated(fd)) {
        struct nl_preauth_guard *guard = NULL;
        pthread_mutex_lock(&mutex);
        struct nl_preauth_conn *x = find_connection(fd, &guard);
        untrack_connection(guard, x);
        pthread_mutex_unlock(&mutex);
    }
    nl_header_guard_closing(fd);
    return (int)syscall(SYS_close, fd);
}

void nl_preauth_guard_polled(int fd, const struct nl_polled *polled) {
    if (may_be_unauthenticated(fd)) {
        struct nl_preauth_guard *guard;
        pthread_mutex_lock(&mutex);
        struct nl_preauth_conn *x = find_connection(fd, &guard);
        if (x != NULL) {
            as_guarded(x)->polled = *polled;
        }
        pthread_mutex_unlock(&mutex);
    }
}

// ---- servers -------------------------------------------------------------------

struct nl_preauth_guard *nl_preauth_guard_new(size_t bytes_max, size_t connection_bytes) {
    struct nl_preauth_guard *guard = calloc(1, sizeof *guard);
    if (guard != NULL) {
        guard->strangers.bytes_max = bytes_max;
        guard->strangers.connection_bytes = connection_bytes;
        guard->strangers.is_unread = has_unread_data;
        guard->strangers.has_queue = true;
        pthread_mutex_lock(&mutex);
        DL_APPEND(guards, guard);
        pthread_mutex_unlock(&mutex);
    }
    return guard;
}

void nl_preauth_guard_free(struct nl_preauth_guard *guard) {
    if (guard == NULL) {
        return;
    }
    pthread_mutex_lock(&mutex);
    while (guard->strangers.by_fd != NULL) {
        untrack_connection(guard, guard->strangers.by_fd);
    }
    DL_DELETE(guards, guard);
    pthread_mutex_unlock(&mutex);
    free(guard);
}

void nl_preauth_guard_start(struct nl_preauth_guard *guard, uv_async_t *waits) {
    pthread_mutex_lock(&mutex);
    guard->waits = waits;
    pthread_mutex_unlock(&mutex);
}

bool nl_preauth_guard_tick(struct nl_preauth_guard *guard) {
    struct nl_preauth_report report = {.closed = 0};
    pthread_mutex_lock(&mutex);
    if (guard->unjudged <= UNJUDGED_MAX / 2) {
        resume_paused_batch(guard);
    }
    close_held(guard, &report);
    bool more = guard->waiting != NULL || guard->held != NULL;
    pthread_mutex_unlock(&mutex);
    log_evictions(&report);
    return more;
}

void nl_preauth_guard_close_idle(struct nl_preauth_guard *guard, uint64_t idle_ms) {
    pthread_mutex_lock(&mutex);
    nl_preauth_shut_idle(&guard->strangers, nl_clock_mono_ms(), idle_ms, shut_down_connection);
    pthread_mutex_unlock(&mutex);
}

bool nl_preauth_guard_accepted(struct nl_preauth_guard *guard, int fd, const void **ret_lane) {
    struct nl_preauth_peer peer;
    struct nl_preauth_report report = {.closed = 0};
    if (!get_socket_peer(fd, &peer)) {
        return true;
    }
    struct guarded *x = calloc(1, sizeof *x);
    pthread_mutex_lock(&mutex);
    untrack_connection(guard,
                       nl_preauth_at(&guard->strangers, fd));  // drop a stale entry for this fd
    // Close an older connection from the same peer address and port. It was abandoned, or it goes
    // to another local address and would escape the limits.
    struct nl_preauth_conn *older = nl_preauth_from(&guard->strangers, &peer);
    if (older != NULL) {
        shut_down_connection(older);
        untrack_connection(guard, older);
    }
    bool refused = nl_preauth_flood(&guard->strangers, &peer, nl_clock_mono_ms());
    if (x != NULL && !refused &&
        nl_preauth_add(&guard->strangers, &x->stranger, fd, &peer, nl_clock_mono_ms())) {
        atomic_fetch_add(mark_for_fd(fd), 1);
        atomic_fetch_add(&guard->count, 1);
        *ret_lane = nl_preauth_is_of_many(&x->stranger) ? x->stranger.host : NULL;
    } else {
        free(x);
    }
    if (refused) {
        guard->closed++;
        nl_preauth_note(&guard->strangers, &(struct nl_preauth_conn){.peer = peer}, &report);
    }
    pthread_mutex_unlock(&mutex);
    log_evictions(&report);
    return !refused;
}

// Closes other connections until `x` can be admitted, if possible. The caller holds the mutex.
static bool evict_to_admit(struct nl_preauth_guard *guard, const struct nl_preauth_conn *x,
                           bool of_many, struct nl_preauth_report *report) {
    struct nl_preauth *s = &guard->strangers;
    uint64_t now = nl_clock_mono_ms();
    while (!nl_preauth_has_room(s, x, of_many)) {
        struct nl_preauth_conn *other = nl_preauth_evict(s, x, of_many, now);
        if (other == NULL) {
            return nl_preauth_may_overdraw(s, x, of_many, now);
        }
        evict_connection(guard, other, report);
    }
    return true;
}

void nl_preauth_guard_admit_now(struct nl_preauth_guard *guard, int fd) {
    struct nl_preauth_report report = {.closed = 0};
    pthread_mutex_lock(&mutex);
    struct nl_preauth_conn *x = nl_preauth_at(&guard->strangers, fd);
    if (x != NULL) {
        nl_preauth_admit(&guard->strangers, x, nl_clock_mono_ms());
        evict_over_budget(guard, &report);
    }
    pthread_mutex_unlock(&mutex);
    log_evictions(&report);
}

void nl_preauth_guard_throttle(struct nl_preauth_guard *guard, bool throttled) {
    pthread_mutex_lock(&mutex);
    guard->throttled = throttled;
    pthread_mutex_unlock(&mutex);
}

// Returns whether the rate limit admits a connection of this kind now. The caller holds the mutex.
static bool passes_throttle(struct nl_preauth_guard *guard, enum nl_accept_kind kind) {
    uint64_t now = nl_clock_mono_ms();
    if (!guard->throttled || kind == NL_ACCEPT_PRIORITY) {
        return true;
    }
    if (kind == NL_ACCEPT_SILENT ||
        guard->refilled_ms > now + (uint64_t)THROTTLE_BURST * THROTTLE_EVERY_MS) {
        return false;
    }
    guard->refilled_ms = (guard->refilled_ms > now ? guard->refilled_ms : now) + THROTTLE_EVERY_MS;
    return true;
}

bool nl_preauth_guard_admit(void *user, int fd, bool of_many, enum nl_accept_kind kind) {
    struct nl_preauth_guard *guard = user;
    struct nl_preauth_report report = {.closed = 0};
    pthread_mutex_lock(&mutex);
    struct nl_preauth_conn *x = nl_preauth_at(&guard->strangers, fd);
    bool silent = kind == NL_ACCEPT_SILENT, admitted = x == NULL || guard->waits == NULL;
    if (!admitted && passes_throttle(guard, kind)) {
        admitted = silent ? nl_preauth_is_quiet(&guard->strangers)
                          : evict_to_admit(guard, x, of_many, &report);
    }
    if (!admitted) {
        uv_async_send(guard->waits);
    } else if (x != NULL) {
        x->early = silent;
    }
    pthread_mutex_unlock(&mutex);
    log_evictions(&report);
    if (admitted) {
        nl_preauth_guard_admit_now(guard, fd);
    }
    return admitted;
}

uint64_t nl_preauth_guard_call(struct nl_preauth_guard *guard, const char *peer) {
    struct nl_preauth_peer key;
    struct nl_preauth_report report = {.closed = 0};
    uint64_t id = 0;
    if (!parse_peer_address(peer, &key)) {
        return 0;
    }
    pthread_mutex_lock(&mutex);
    struct nl_preauth_conn *x = nl_preauth_from(&guard->strangers, &key);
    if (x != NULL) {
        id = x->id;
        guard->unjudged++;
        nl_preauth_call_begins(&guard->strangers, x);
        evict_over_budget(guard, &report);
    }
    pthread_mutex_unlock(&mutex);
    log_evictions(&report);
    return id;
}

bool nl_preauth_guard_any(const struct nl_preauth_guard *guard) {
    return guard != NULL && atomic_load_explicit(&guard->count, memory_order_relaxed) > 0;
}

void nl_preauth_guard_judged(struct nl_preauth_guard *guard) {
    pthread_mutex_lock(&mutex);
    guard->unjudged--;
    if (guard->unjudged == UNJUDGED_MAX / 2) {
        resume_paused_batch(guard);
    }
    pthread_mutex_unlock(&mutex);
}

void nl_preauth_guard_call_over(struct nl_preauth_guard *guard, const char *peer, uint64_t id,
                                bool was_reset) {
    struct nl_preauth_peer key;
    struct nl_preauth_report report = {.closed = 0};
    pthread_mutex_lock(&mutex);
    struct nl_preauth_conn *x =
        parse_peer_address(peer, &key) ? nl_preauth_from(&guard->strangers, &key) : NULL;
    if (x != NULL && x->id == id) {
        nl_preauth_call_ends(&guard->strangers, x, nl_clock_mono_ms());
        if (nl_preauth_shut_for_resets(&guard->strangers, x, was_reset)) {
            evict_connection(guard, x, &report);
            report.offense = "it reset too many calls in a row without showing a token";
        }
    }
    pthread_mutex_unlock(&mutex);
    log_evictions(&report);
}

void nl_preauth_guard_known(struct nl_preauth_guard *guard, const char *peer) {
    struct nl_preauth_peer key;
    pthread_mutex_lock(&mutex);
    struct nl_preauth_conn *x =
        parse_peer_address(peer, &key) ? nl_preauth_from(&guard->strangers, &key) : NULL;
    if (x != NULL && as_guarded(x)->offense == NULL) {  // a held connection must still be closed
        untrack_connection(guard, x);
    }
    pthread_mutex_unlock(&mutex);
}

uint64_t nl_preauth_guard_closed(const struct nl_preauth_guard *guard) {
    pthread_mutex_lock(&mutex);
    uint64_t closed = guard->closed;
    pthread_mutex_unlock(&mutex);
    return closed;
}
