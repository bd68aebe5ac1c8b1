#include "common/net/preauth.h"

#include <arpa/inet.h>
#include <assert.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <utlist.h>

#include "common/base/clock.h"
#include "common/base/log.h"

// The memory of an open call, without its message.
#define CALL_BYTES (16u << 10)
// The memory that a normal client needs before authentication: its first call, a TLS handshake with
// certificates, the call's headers and a short message.
#define USUAL_BYTES (CALL_BYTES + (16u << 10))
// A normal client authenticates with its first call, which starts within FEW_BYTES.
#define FEW_CALLS 8
#define FEW_BYTES (24u << 10)
#define RESETS_MAX 1000
// The memory by which decoding may expand the headers of a connection's open calls.
#define EXPANSION_BYTES_MAX (256u << 10)
// A connection counts as stalled after SILENT_MS without data, or after it has sent nothing useful
// for longer than a handshake may take (the two COMING_ limits).
#define SILENT_MS 500
#define COMING_MS 10000
#define COMING_WHILE_OTHERS_WAIT_MS 3000
// A client that has sent HELLO_BYTES_MIN bytes, as much as a TLS ClientHello, may just be busy or
// distant, and the server has already done most of the handshake's work. Such a client gets
// HANDSHAKE_MS, which is longer than an agent's connect-timeout.
#define HELLO_BYTES_MIN 128
#define HANDSHAKE_MS 5000
// When the memory budget is full, one more connection may be admitted every OVERDRAW_EVERY_MS, up
// to OVERDRAFT times the budget. At that rate, the extra allowance of one address lasts for
// HANDSHAKE_MS.
#define OVERDRAFT 3
#define OVERDRAW_EVERY_MS 40
#define QUIET_PART 4
// One address may use 1/HOST_PART of bytes_max. At CROWD times the budget, the server is overloaded
// and may close new connections too.
#define HOST_PART 2
#define CROWD 4
// One address may open BURST connections at once, as when all agents of a network reconnect, and
// BURST_RATE per second after that.
#define BURST 1000
#define BURST_RATE 200
// Limits on queued connections: the maximum for one address, and the total above which addresses
// with many recent connections are refused.
#define QUEUED_OF_HOST_MAX 8192
#define QUEUED_MAX 12288
// An address with this many connections yields to other addresses.
#define MANY 32
// After a search finds no connection to close, the next search waits this long.
#define PAUSE_MS 10
#define LOG_PERIOD_MS 10000
// IPv6 addresses are grouped by this prefix length, which is what one customer usually gets.
#define IPV6_NETWORK_BYTES 8

struct nl_preauth_host {
    struct in6_addr address;
    size_t connections, queued, bytes;
    uint64_t burst, came_ms;  // recent connections for BURST, in thousandths, as of came_ms
    // Connections with normal and with large memory use. The longest silent one comes first.
    struct nl_preauth_conn *usual, *large;
    struct nl_preauth_host *prev, *next;  // in nl_preauth.active while `bytes` is not 0
    UT_hash_handle hh;
};

// Returns the memory used in addition to the connection's base cost.
static size_t extra_memory_used(const struct nl_preauth_conn *x) {
    return x->received + (size_t)x->calls * CALL_BYTES;
}

bool nl_preauth_is_large(const struct nl_preauth_conn *x) {
    return extra_memory_used(x) > USUAL_BYTES;
}

static bool is_host_over_budget(const struct nl_preauth *s, const struct nl_preauth_host *host) {
    return host->bytes > s->bytes_max / HOST_PART;
}

static bool is_overloaded(const struct nl_preauth *s, const struct nl_preauth_host *host) {
    return s->bytes > s->bytes_max * CROWD || host->bytes > s->bytes_max / HOST_PART * CROWD;
}

static void add_bytes(struct nl_preauth *s, const struct nl_preauth_conn *x, size_t bytes) {
    if (x->shut || x->queued || bytes == 0) {
        return;
    }
    if (x->host->bytes == 0) {
        DL_APPEND(s->active, x->host);
    }
    s->hosts_over -= is_host_over_budget(s, x->host);
    s->bytes += bytes;
    x->host->bytes += bytes;
    s->hosts_over += is_host_over_budget(s, x->host);
    if (x->host->bytes == 0) {
        assert(s->active != x->host || x->host->next != NULL || x->host->prev == x->host);
        DL_DELETE(s->active, x->host);
    }
}

static void subtract_bytes(struct nl_preauth *s, const struct nl_preauth_conn *x, size_t bytes) {
    add_bytes(s, x, (size_t)0 - bytes);
}

static void remove_from_host_list(struct nl_preauth_conn *x) {
    if (x->list != NULL) {
        DL_DELETE(*x->list, x);
    }
}

static void add_to_host_list(struct nl_preauth_conn *x) {
    if (x->shut || x->queued) {
        return;
    }
    remove_from_host_list(x);
    x->list = nl_preauth_is_large(x) ? &x->host->large : &x->host->usual;
    DL_APPEND(*x->list, x);
}

bool nl_preauth_peer_of(const struct sockaddr *address, struct nl_preauth_peer *ret) {
    *ret = (struct nl_preauth_peer){.port = 0};
    if (address->sa_family == AF_INET) {
        const struct sockaddr_in *ipv4 = (const void *)address;
        ret->port = ipv4->sin_port;
        ret->address.s6_addr[10] = ret->address.s6_addr[11] = 0xff;
        memcpy(&ret->address.s6_addr[12], &ipv4->sin_addr, 4);
        return true;
    }
    if (address->sa_family == AF_INET6) {
        const struct sockaddr_in6 *ipv6 = (const void *)address;
        ret->port = ipv6->sin6_port;
        ret->address = ipv6->sin6_addr;
        return true;
    }
    return false;
}

// NOLINTNEXTLINE(readability-function-size): uthash's macros are counted, too
static struct nl_preauth_host *find_host(const struct nl_preauth *s, struct in6_addr *address) {
    struct nl_preauth_host *host = NULL;
    if (!IN6_IS_ADDR_V4MAPPED(address)) {
        memset(&address->s6_addr[IPV6_NETWORK_BYTES], 0, sizeof *address - IPV6_NETWORK_BYTES);
    }
    HASH_FIND(hh, s->hosts, address, sizeof *address, host);
    return host;
}

static uint64_t get_current_burst(const struct nl_preauth_host *host, uint64_t now_ms) {
    uint64_t gone = (now_ms - host->came_ms) * BURST_RATE;
    return gone < host->burst ? host->burst - gone : 0;
}

bool nl_preauth_flood(const struct nl_preauth *s, const struct nl_preauth_peer *peer,
                      uint64_t now_ms) {
    struct in6_addr key = peer->address;
    const struct nl_preauth_host *host = find_host(s, &key);
    if (host != NULL && s->has_queue) {
        return host->queued >= QUEUED_OF_HOST_MAX ||
               (s->queued >= QUEUED_MAX &&
                get_current_burst(host, now_ms) + 1000 > (uint64_t)MANY * 1000);
    }
    return host != NULL && is_host_over_budget(s, host) &&
           get_current_burst(host, now_ms) >= (uint64_t)BURST * 1000;
}

bool nl_preauth_is_of_many(const struct nl_preauth_conn *x) {
    return x->host->burst > (uint64_t)MANY * 1000;
}

// NOLINTNEXTLINE(readability-function-size): uthash's macros are counted, too
static struct nl_preauth_host *find_or_add_host(struct nl_preauth *s,
                                                const struct in6_addr *address) {
    struct in6_addr key = *address;
    struct nl_preauth_host *host = find_host(s, &key);
    if (host == NULL && (host = calloc(1, sizeof *host)) != NULL) {
        host->address = key;
        HASH_ADD(hh, s->hosts, address, sizeof host->address, host);
    }
    return host;
}

// NOLINTNEXTLINE(readability-function-size): uthash's macros are counted, too
bool nl_preauth_add(struct nl_preauth *s, struct nl_preauth_conn *x, int fd,
                    const struct nl_preauth_peer *peer, uint64_t now_ms) {
    struct nl_preauth_host *host = find_or_add_host(s, &peer->address);
    if (host == NULL) {
        return false;
    }
    host->connections++;
    host->burst = get_current_burst(host, now_ms) + 1000;
    host->came_ms = now_ms;
    x->fd = fd;
    x->peer = *peer;
    x->host = host;
    x->id = ++s->last_id;
    x->came_ms = now_ms;
    HASH_ADD_INT(s->by_fd, fd, x);
    HASH_ADD(hh_peer, s->by_peer, peer, sizeof x->peer, x);
    x->queued = true;
    host->queued++;
    s->queued++;
    if (!s->has_queue) {
        nl_preauth_admit(s, x, now_ms);
    }
    return true;
}

static void leave_queue(struct nl_preauth *s, struct nl_preauth_conn *x) {
    x->host->queued -= x->queued;
    s->queued -= x->queued;
    x->queued = false;
}

void nl_preauth_admit(struct nl_preauth *s, struct nl_preauth_conn *x, uint64_t now_ms) {
    if (x->queued) {
        leave_queue(s, x);
        x->let_in_ms = x->came_ms = x->heard_ms = now_ms;
        add_to_host_list(x);
        add_bytes(s, x, s->connection_bytes + extra_memory_used(x));
    }
}

static bool fits_one_connection(const struct nl_preauth *s, size_t used, size_t limit) {
    return used == 0 || used + s->connection_bytes <= limit;
}

static bool fits_budgets(const struct nl_preauth *s, const struct nl_preauth_conn *x, bool of_many,
                         size_t total) {
    return fits_one_connection(s, s->bytes, total) &&
           (!of_many || fits_one_connection(s, x->host->bytes, total / HOST_PART));
}

bool nl_preauth_has_room(const struct nl_preauth *s, const struct nl_preauth_conn *x,
                         bool of_many) {
    return fits_budgets(s, x, of_many, s->bytes_max);
}

bool nl_preauth_may_overdraw(struct nl_preauth *s, const struct nl_preauth_conn *x, bool of_many,
                             uint64_t now_ms) {
    if (now_ms < s->overdraw_at_ms || !fits_budgets(s, x, of_many, s->bytes_max * OVERDRAFT)) {
        return false;
    }
    s->overdraw_at_ms = now_ms + OVERDRAW_EVERY_MS;
    return true;
}

bool nl_preauth_is_quiet(const struct nl_preauth *s) {
    return fits_one_connection(s, s->bytes, s->bytes_max / QUIET_PART);
}

// NOLINTNEXTLINE(readability-function-size): uthash's macros are counted, too
void nl_preauth_remove(struct nl_preauth *s, struct nl_preauth_conn *x) {
    subtract_bytes(s, x, s->connection_bytes + extra_memory_used(x));
    remove_from_host_list(x);
    leave_queue(s, x);
    if (--x->host->connections == 0) {
        HASH_DEL(s->hosts, x->host);
        free(x->host);
    }
    HASH_DEL(s->by_fd, x);
    HASH_DELETE(hh_peer, s->by_peer, x);
}

// NOLINTNEXTLINE(readability-function-size): uthash's macros are counted, too
struct nl_preauth_conn *nl_preauth_at(const struct nl_preauth *s, int fd) {
    struct nl_preauth_conn *x = NULL;
    HASH_FIND_INT(s->by_fd, &fd, x);
    return x;
}

// NOLINTNEXTLINE(readability-function-size): uthash's macros are counted, too
struct nl_preauth_conn *nl_preauth_from(const struct nl_preauth *s,
                                        const struct nl_preauth_peer *peer) {
    struct nl_preauth_conn *x = NULL;
    HASH_FIND(hh_peer, s->by_peer, peer, sizeof *peer, x);
    return x;
}

void nl_preauth_received(struct nl_preauth *s, struct nl_preauth_conn *x, size_t bytes,
                         uint64_t now_ms) {
    x->received += bytes;
    x->heard_ms = now_ms;
    add_bytes(s, x, bytes);
    add_to_host_list(x);
}

bool nl_preauth_may_expand(struct nl_preauth_conn *x, size_t bytes) {
    x->expanded += bytes;
    return x->expanded <= EXPANSION_BYTES_MAX;
}

void nl_preauth_call_begins(struct nl_preauth *s, struct nl_preauth_conn *x) {
    x->calls++;
    x->started++;
    add_bytes(s, x, CALL_BYTES);
    add_to_host_list(x);
}

// The received data is released when the last call ends.
void nl_preauth_call_ends(struct nl_preauth *s, struct nl_preauth_conn *x, uint64_t now_ms) {
    subtract_bytes(s, x, CALL_BYTES);
    if (--x->calls == 0) {
        subtract_bytes(s, x, x->received);
        x->received = x->expanded = 0;
        x->came_ms = now_ms;
    }
    add_to_host_list(x);
}

static bool is_making_progress(const struct nl_preauth *s, const struct nl_preauth_conn *x,
                               uint64_t now_ms) {
    bool started = x->early || x->received >= HELLO_BYTES_MIN;
    if (s->has_queue && started && now_ms - x->let_in_ms < HANDSHAKE_MS) {
        return true;
    }
    bool in_time = s->queued > 0 ? now_ms - x->let_in_ms < COMING_WHILE_OTHERS_WAIT_MS
                                 : now_ms - x->came_ms < COMING_MS;
    return (now_ms - x->heard_ms < SILENT_MS && in_time) || s->is_unread(x);
}

// Returns the address's connection that uses most memory, or else the longest silent one, or NULL.
static struct nl_preauth_conn *pick_victim_of_host(const struct nl_preauth *s,
                                                   struct nl_preauth_host *host, uint64_t now_ms) {
    struct nl_preauth_conn *worst = NULL, *x;
    DL_FOREACH (host->large, x) {
        if (worst == NULL || extra_memory_used(x) > extra_memory_used(worst)) {
            worst = x;
        }
    }
    if (worst != NULL || is_overloaded(s, host)) {
        return worst != NULL ? worst : host->usual;
    }
    DL_FOREACH (host->usual, x) {
        if (!is_making_progress(s, x, now_ms)) {
            return x;
        }
    }
    return NULL;
}

static void mark_shut(struct nl_preauth *s, struct nl_preauth_conn *x) {
    subtract_bytes(s, x, s->connection_bytes + extra_memory_used(x));
    x->shut = true;
    remove_from_host_list(x);
    x->list = NULL;
}

// Chooses a connection to close from the address that uses the most memory. Without `any`,
// considers only addresses over budget.
static struct nl_preauth_conn *pick_victim(const struct nl_preauth *s, bool any, uint64_t now_ms) {
    struct nl_preauth_conn *worst = NULL;
    for (struct nl_preauth_host *host = s->active; host != NULL; host = host->next) {
        if ((any || is_host_over_budget(s, host)) &&
            (worst == NULL || host->bytes > worst->host->bytes)) {
            struct nl_preauth_conn *x = pick_victim_of_host(s, host, now_ms);
            worst = x != NULL ? x : worst;
        }
    }
    return worst;
}

struct nl_preauth_conn *nl_preauth_shut(struct nl_preauth *s, uint64_t now_ms) {
    bool all_over = s->bytes > s->bytes_max, crowd = s->bytes > s->bytes_max * CROWD;
    if ((!all_over && s->hosts_over == 0) || (!crowd && now_ms < s->none_until_ms)) {
        return NULL;
    }
    struct nl_preauth_conn *worst = pick_victim(s, all_over, now_ms);
    if (worst == NULL) {
        s->none_until_ms = now_ms + PAUSE_MS;
        return NULL;
    }
    mark_shut(s, worst);
    return worst;
}

struct nl_preauth_conn *nl_preauth_evict(struct nl_preauth *s, const struct nl_preauth_conn *x,
                                         bool of_many, uint64_t now_ms) {
    bool host_is_full =
        of_many && !fits_one_connection(s, x->host->bytes, s->bytes_max / HOST_PART);
    struct nl_preauth_conn *worst =
        host_is_full ? pick_victim_of_host(s, x->host, now_ms) : pick_victim(s, true, now_ms);
    if (worst != NULL) {
        mark_shut(s, worst);
    }
    return worst;
}

bool nl_preauth_shut_one(struct nl_preauth *s, struct nl_preauth_conn *x) {
    if (x->shut) {
        return false;
    }
    mark_shut(s, x);
    return true;
}

bool nl_preauth_may_flood_calls(const struct nl_preauth_conn *x) {
    return x->started > FEW_CALLS || (x->started == 0 && x->received > FEW_BYTES);
}

bool nl_preauth_shut_for_resets(struct nl_preauth *s, struct nl_preauth_conn *x, bool was_reset) {
    x->resets = was_reset ? x->resets + 1 : 0;
    return x->resets >= RESETS_MAX && nl_preauth_shut_one(s, x);
}

void nl_preauth_shut_idle(struct nl_preauth *s, uint64_t now_ms, uint64_t idle_ms,
                          void (*shut)(const struct nl_preauth_conn *x)) {
    for (struct nl_preauth_conn *x = s->by_fd; x != NULL; x = x->hh.next) {
        if (!x->shut && x->calls == 0 && now_ms - x->came_ms >= idle_ms) {
            mark_shut(s, x);
            shut(x);
        }
    }
}

// ---- the log -------------------------------------------------------------------

void nl_preauth_note(const struct nl_preauth *s, const struct nl_preauth_conn *x,
                     struct nl_preauth_report *report) {
    report->closed++;
    report->offense = NULL;
    report->excessive = x->host == NULL || nl_preauth_is_large(x) || x->host->connections > MANY;
    report->peer = x->peer;
    report->bytes = x->received;
    report->bytes_max = s->bytes_max;
}

void nl_preauth_tell(const struct nl_preauth_report *report, const char *component) {
    static struct nl_log_limit limit;
    static pthread_mutex_t limit_mutex = PTHREAD_MUTEX_INITIALIZER;
    char host[INET6_ADDRSTRLEN] = "", why[160];
    if (report->closed == 0) {
        return;
    }
    const struct in6_addr *address = &report->peer.address;
    bool ipv4 = IN6_IS_ADDR_V4MAPPED(address);
    inet_ntop(ipv4 ? AF_INET : AF_INET6, &address->s6_addr[ipv4 ? 12 : 0], host, sizeof host);
    snprintf(why, sizeof why, "unauthenticated clients may use %zu MiB in total, and %s",
             report->bytes_max >> 20,
             report->excessive
                 ? "this address used the most; if you do not recognize it, block it from this port"
                 : "this one stalled while others were waiting; an agent will try again");
    if (report->offense != NULL) {
        snprintf(why, sizeof why,
                 "%s; if you do not recognize this address, block it from this port",
                 report->offense);
    }
    pthread_mutex_lock(&limit_mutex);
    nl_log_limited(&limit, nl_clock_mono_ms(), 1, LOG_PERIOD_MS, NL_LOG_WARN, component,
                   "connection closed", "address", host, "sent", nl_log_u64(report->bytes).s, "why",
                   why, NULL);
    pthread_mutex_unlock(&limit_mutex);
}
