#include "common/net/dns.h"

#include <arpa/inet.h>
#include <limits.h>
#include <net/if.h>
#include <poll.h>
#include <resolv.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/buf.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/log.h"
#include "common/base/thread.h"
#include "common/config/config.h"

enum {
    FRESH_MS = 1000,    // a result is reused for this long
    FALLBACK_MS = 300,  // How long to wait for DNS before using remembered addresses.
    WARN_MS = 2000,
    DEADLINE_MS = 20000,  // how long to wait for DNS without remembered addresses
    POLL_MS_MAX = 50,
    FLUSH_MS = 1000,
    NAMES_MAX = 128,
    HOST_SIZE = 256,
    FILE_BYTES_MAX = 2 << 20,
};

struct ips {
    unsigned count;
    char items[NL_DNS_ADDRESSES_MAX][NL_DNS_IP_SIZE];
};

struct name {
    char host[HOST_SIZE];
    struct ips answer;     // the last answer from DNS
    struct ips confirmed;  // the last answer that led to the expected peer
    int error;             // result of the last getaddrinfo call
    bool running;          // a lookup thread uses this entry
    bool slow;             // the last lookup was slow, so do not wait for the next one
    bool warned;           // a warning was logged since the last quick answer
    uint64_t started_ms, ended_ms;
    char turn[NL_DNS_IP_SIZE];  // the address of the last connection attempt
};

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static struct {
    struct name names[NAMES_MAX];
    unsigned count;
    char path[PATH_MAX];  // "": the cache is not saved
    bool changed, saving;
} cache;

static void lock_before_fork(void) {
    pthread_mutex_lock(&mutex);
}

static void unlock_cache(void) {
    pthread_mutex_unlock(&mutex);
}

// Resets the thread flags after a fork, because the child has none of the lookup threads.
static void unlock_in_child(void) {
    for (unsigned i = 0; i < cache.count; i++) {
        cache.names[i].running = false;
    }
    cache.saving = false;
    unlock_cache();
}

static void register_fork_handlers(void) {
    pthread_atfork(lock_before_fork, unlock_cache, unlock_in_child);
}

static void lock_cache(void) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, register_fork_handlers);
    pthread_mutex_lock(&mutex);
}

static bool start_detached(void *(*run)(void *user), void *user) {
    pthread_t thread;
    if (nl_thread_start(&thread, run, user) != NL_OK) {
        return false;
    }
    pthread_detach(thread);
    return true;
}

// ---- addresses -------------------------------------------------------------

// Returns the length of the socket address, or 0 if the text is not an IP address.
static socklen_t parse_ip(const char *text, uint16_t port, struct sockaddr_in6 *ret) {
    struct sockaddr_in v4 = {.sin_family = AF_INET, .sin_port = htons(port)};
    char copy[NL_DNS_IP_SIZE], *zone = copy;
    *ret = (struct sockaddr_in6){.sin6_family = AF_INET6, .sin6_port = htons(port)};
    if (inet_pton(AF_INET, text, &v4.sin_addr) == 1) {
        memcpy(ret, &v4, sizeof v4);
        return sizeof v4;
    }
    if (snprintf(copy, sizeof copy, "%s", text) >= (int)sizeof copy ||
        inet_pton(AF_INET6, strsep(&zone, "%"), &ret->sin6_addr) != 1) {
        return 0;
    }
    if (zone != NULL && (ret->sin6_scope_id = if_nametoindex(zone)) == 0) {
        ret->sin6_scope_id = (uint32_t)strtoul(zone, NULL, 10);
    }
    return sizeof *ret;
}

bool nl_dns_is_ip(const char *host) {
    struct sockaddr_in6 ignored;
    return parse_ip(host, 0, &ignored) > 0;
}

static void add_ip(struct ips *ips, const char *ip) {
    for (unsigned i = 0; i < ips->count; i++) {
        if (strcmp(ips->items[i], ip) == 0) {
            return;
        }
    }
    if (ips->count < NL_DNS_ADDRESSES_MAX) {
        snprintf(ips->items[ips->count++], NL_DNS_IP_SIZE, "%.63s", ip);
    }
}

// Returns an order-independent hash of the addresses (a sum of FNV-1a hashes), because round-robin
// DNS changes the order with every answer.
static uint64_t hash_address_set(const struct ips *ips) {
    uint64_t sum = 0;
    for (unsigned i = 0; i < ips->count; i++) {
        uint64_t hash = 0xcbf29ce484222325u;
        for (const char *c = ips->items[i]; *c != '\0'; c++) {
            hash = (hash ^ (uint8_t)*c) * 0x100000001b3u;
        }
        // Mix each hash. With a plain sum, addresses ending in .1 and .4 could collide with .2 and
        // .3.
        sum += hash * (hash >> 29);
    }
    return sum;
}

static void fill_result(const struct ips *ips, uint16_t port, struct nl_dns_result *ret) {
    ret->count = ips->count;
    ret->id = hash_address_set(ips);
    memcpy(ret->ips, ips->items, sizeof ret->ips);
    for (unsigned i = 0; i < ips->count; i++) {
        socklen_t len = parse_ip(ips->items[i], port, &ret->storage[i]);
        ret->list[i] = (struct addrinfo){.ai_family = ret->storage[i].sin6_family,
                                         .ai_socktype = SOCK_STREAM,
                                         .ai_addrlen = len,
                                         .ai_addr = (struct sockaddr *)&ret->storage[i],
                                         .ai_next = i + 1 < ips->count ? &ret->list[i + 1] : NULL};
    }
}

// Finds or adds the entry, replacing the least recently used one if necessary. The mutex is held.
static struct name *find_or_add_entry(const char *host) {
    struct name *entry = NULL;
    for (struct name *n = cache.names; n < cache.names + cache.count; n++) {
        if (strcmp(n->host, host) == 0) {
            return n;
        }
        if (!n->running && (entry == NULL || n->started_ms < entry->started_ms)) {
            entry = n;
        }
    }
    if (strlen(host) >= HOST_SIZE) {
        return NULL;
    }
    if (cache.count < NAMES_MAX) {
        entry = &cache.names[cache.count++];
    }
    if (entry != NULL) {
        *entry = (struct name){0};
        memcpy(entry->host, host, strlen(host));
    }
    return entry;
}

// ---- the file: lines of "answer HOST IP" and "confirmed HOST IP" -----------

static bool print_ips(struct nl_buf *text, const char *kind, const char *host,
                      const struct ips *ips) {
    bool ok = true;
    for (unsigned i = 0; ok && i < ips->count; i++) {
        ok = nl_buf_printf(text, "%s %s %s\n", kind, host, ips->items[i]) == NL_OK;
    }
    return ok;
}

static void *save_cache_thread(void *unused) {
    char path[PATH_MAX];
    bool ok = true;
    lock_cache();
    while (ok && cache.changed) {
        struct nl_buf text;
        nl_buf_init(&text, FILE_BYTES_MAX);
        for (struct name *n = cache.names; ok && n < cache.names + cache.count; n++) {
            ok = print_ips(&text, "answer", n->host, &n->answer) &&
                 print_ips(&text, "confirmed", n->host, &n->confirmed);
        }
        memcpy(path, cache.path, sizeof path);
        cache.changed = false;
        unlock_cache();
        ok = ok && nl_fs_write_atomic(path, text.data, text.len, 0600) == NL_OK;
        nl_buf_close(&text);
        lock_cache();
    }
    cache.changed = !ok;  // after a failed write, the next lookup saves again
    cache.saving = false;
    unlock_cache();
    return unused;
}

static void save_changes(void) {
    if (cache.changed && !cache.saving && cache.path[0] != '\0') {
        cache.saving = start_detached(save_cache_thread, NULL);
    }
}

static void load_cache_line(const char *line) {
    char kind[16], host[HOST_SIZE], ip[NL_DNS_IP_SIZE];
    if (sscanf(line, "%15s %255s %63s", kind, host, ip) != 3 || !nl_dns_is_ip(ip)) {
        return;
    }
    struct name *n = find_or_add_entry(host);
    if (n != NULL && n->started_ms == 0) {
        add_ip(strcmp(kind, "confirmed") == 0 ? &n->confirmed : &n->answer, ip);
    }
}

void nl_dns_cache_load(const char *dir) {
    char path[PATH_MAX], *text = NULL;
    size_t len = 0;
    snprintf(path, sizeof path, "%s/dns.cache", dir);
    if (nl_fs_is_special(path) || nl_fs_read(path, FILE_BYTES_MAX, &text, &len) != NL_OK) {
        return;
    }
    lock_cache();
    for (char *rest = text; rest != NULL;) {
        load_cache_line(strsep(&rest, "\n"));
    }
    unlock_cache();
    free(text);
}

void nl_dns_cache_keep(const char *dir) {
    lock_cache();
    if (snprintf(cache.path, sizeof cache.path, "%s/dns.cache", dir) >= (int)sizeof cache.path) {
        cache.path[0] = '\0';
    }
    save_changes();
    unlock_cache();
}

void nl_dns_cache_flush(void) {
    lock_cache();
    for (unsigned waited_ms = 0; cache.saving && waited_ms < FLUSH_MS; waited_ms++) {
        unlock_cache();
        poll(NULL, 0, 1);
        lock_cache();
    }
    unlock_cache();
}

// ---- lookups ---------------------------------------------------------------

static int query_addresses(const char *host, struct ips *ret) {
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
    struct addrinfo *list = NULL;
    char ip[NL_DNS_IP_SIZE];
    int error = getaddrinfo(host, NULL, &hints, &list);
    if (error != 0) {
        return error;
    }
    for (const struct addrinfo *a = list; a != NULL; a = a->ai_next) {
        if (getnameinfo(a->ai_addr, a->ai_addrlen, ip, sizeof ip, NULL, 0, NI_NUMERICHOST) == 0) {
            add_ip(ret, ip);
        }
    }
    freeaddrinfo(list);
    return ret->count > 0 ? 0 : EAI_NODATA;
}

// Resolves one name with up to two queries. The first gives each name server only one second,
// because by default glibc waits 5 s before it asks the next server. If that was too short, the
// second query uses the host's settings.
static void *lookup_thread(void *user) {
    struct name *n = user;
    struct ips ips = {0};
    res_init();  // the resolver state _res is thread-local
    int timeout_s = _res.retrans, attempts = _res.retry;
    _res.retrans = _res.retry = 1;
    int error = query_addresses(n->host, &ips);
    if (error != 0 && (error == EAI_AGAIN || nl_clock_mono_ms() - n->started_ms > FALLBACK_MS)) {
        lock_cache();
        n->error = EAI_AGAIN;
        unlock_cache();
        _res.retrans = timeout_s;
        _res.retry = attempts;
        error = query_addresses(n->host, &ips);
    }
    lock_cache();
    n->running = false;
    n->error = error;
    n->ended_ms = nl_clock_mono_ms();
    n->slow = n->ended_ms - n->started_ms >= FALLBACK_MS;
    if (error == 0) {
        n->warned &= n->slow;
        cache.changed |= hash_address_set(&ips) != hash_address_set(&n->answer);
        n->answer = ips;
    }
    save_changes();
    unlock_cache();
    return NULL;
}

static void start_lookup_if_due(struct name *n, uint64_t now) {
    if (n->running || (n->ended_ms != 0 && now - n->ended_ms < FRESH_MS)) {
        return;
    }
    n->started_ms = now;
    n->running = start_detached(lookup_thread, n);
    if (!n->running) {
        n->error = EAI_MEMORY;
    }
}

// Returns true if DNS has answered that the name has no address. The remembered addresses must not
// be used then, because they may belong to other hosts now.
static bool is_name_nonexistent(const struct name *n) {
    return n->error == EAI_NONAME || n->error == EAI_NODATA;
}

// Selects the addresses to use now. Selects none if the caller should keep waiting or fail.
static void choose_addresses(const struct name *n, uint64_t waited_ms, struct ips *ret) {
    if (is_name_nonexistent(n) || (n->running && !n->slow && waited_ms < FALLBACK_MS)) {
        return;
    }
    if (n->error != 0) {
        *ret = n->confirmed;
    }
    for (unsigned i = 0; i < n->answer.count; i++) {
        add_ip(ret, n->answer.items[i]);
    }
}

static const char *describe_lookup_failure(const struct name *n) {
    if (n->running || n->error == EAI_AGAIN) {
        return "no answer from the name servers";
    }
    return is_name_nonexistent(n) ? "no such host" : gai_strerror(n->error);
}

static void poll_name(const char *host, struct ips *ips, struct nl_dns_result *ret) {
    const char *cause = "the name is too long, or too many lookups are running";
    bool warn = false;
    lock_cache();
    struct name *n = find_or_add_entry(host);
    if (n != NULL) {
        uint64_t now = nl_clock_mono_ms();
        start_lookup_if_due(n, now);
        uint64_t waited_ms = now - n->started_ms;
        choose_addresses(n, waited_ms, ips);
        cause = describe_lookup_failure(n);
        ret->provisional = n->running && waited_ms < DEADLINE_MS;
        ret->poll_ms = waited_ms / 4 < POLL_MS_MAX ? (uint32_t)waited_ms / 4 + 1 : POLL_MS_MAX;
        warn = !n->warned && (n->running ? ips->count > 0 || waited_ms >= WARN_MS : n->error != 0);
        n->warned |= warn;
    }
    unlock_cache();
    if (ips->count == 0) {
        snprintf(ret->error, sizeof ret->error, NL_DNS_FAILED_TEXT " for %.255s: %s", host, cause);
    }
    if (warn) {
        nl_log(NL_LOG_WARN, "dns",
               ips->count > 0 ? "DNS does not answer; using the last known IP addresses"
                              : NL_DNS_FAILED_TEXT "; check the name and /etc/resolv.conf",
               "host", host, "reason", cause, NULL);
    }
}

enum nl_dns_status nl_dns_poll(const char *host, uint16_t port, struct nl_dns_result *ret) {
    struct ips ips = {0};
    *ret = (struct nl_dns_result){0};
    if (nl_dns_is_ip(host)) {
        add_ip(&ips, host);
    } else {
        poll_name(host, &ips, ret);
    }
    fill_result(&ips, port, ret);
    if (ips.count > 0) {
        return NL_DNS_FOUND;
    }
    return ret->provisional ? NL_DNS_PENDING : NL_DNS_FAILED;
}

bool nl_dns_resolve(const char *host, uint16_t port, struct nl_dns_result *ret) {
    while (nl_dns_poll(host, port, ret) == NL_DNS_PENDING) {
        poll(NULL, 0, (int)ret->poll_ms);
    }
    return ret->count > 0;
}

static bool has_local_address(const struct nl_dns_result *result) {
    bool found = false;
    for (const struct addrinfo *a = result->list; a != NULL && !found; a = a->ai_next) {
        int fd = socket(a->ai_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
        if (fd >= 0) {
            found = bind(fd, a->ai_addr, a->ai_addrlen) == 0;
            close(fd);
        }
    }
    return found;
}

static char advertised[2][HOST_SIZE];

void nl_dns_advertise(const char *address) {
    char *host = NULL;
    uint16_t port = 0;
    if (nl_parse_address(address, &host, &port) == NL_OK && !nl_dns_is_ip(host)) {
        snprintf(advertised[advertised[0][0] != '\0'], HOST_SIZE, "%s", host);
    }
    free(host);
}

// Compares only the first labels, because either name may lack the domain.
static bool is_machine_name(const char *host) {
    char own[HOST_SIZE] = "";
    size_t len = strcspn(host, ".");
    return gethostname(own, sizeof own - 1) == 0 && strcspn(own, ".") == len &&
           strncasecmp(own, host, len) == 0 && strncasecmp(host, "localhost", 9) != 0;
}

// Debian and Ubuntu map the machine's name to 127.0.1.1, and other systems to 127.0.0.1 or ::1. Any
// other name with a loopback address is meant to be local.
static bool is_own_name_on_loopback(const char *host, const struct nl_dns_result *result) {
    if (strcasecmp(host, advertised[0]) != 0 && strcasecmp(host, advertised[1]) != 0) {
        return false;
    }
    for (unsigned i = 0; i < result->count; i++) {
        const char *ip = result->ips[i];
        bool loopback = strncmp(ip, "127.", 4) == 0 || strcmp(ip, "::1") == 0;
        if (strcmp(ip, "127.0.1.1") == 0 || (loopback && is_machine_name(host))) {
            return true;
        }
    }
    return false;
}

// Prefers "::", which also covers IPv4.
static bool resolve_wildcard(uint16_t port, struct nl_dns_result *ret) {
    return (nl_dns_resolve("::", 0, ret) && has_local_address(ret))
               ? nl_dns_resolve("::", port, ret)
               : nl_dns_resolve("0.0.0.0", port, ret);
}

bool nl_dns_resolve_local(const char *host, uint16_t port, struct nl_dns_result *ret) {
    while (nl_dns_resolve(host, 0, ret) && ret->provisional && !has_local_address(ret)) {
        poll(NULL, 0, (int)ret->poll_ms);
    }
    if (is_own_name_on_loopback(host, ret)) {
        nl_log(NL_LOG_INFO, "dns",
               "this node's name resolves to a loopback address, so it listens on all addresses",
               "host", host, "port", nl_log_u64(port).s, NULL);
        return resolve_wildcard(port, ret);
    }
    return ret->count > 0 && nl_dns_resolve(host, port, ret);
}

void nl_dns_prefetch(const char *address, bool refresh) {
    char *host = NULL;
    uint16_t port = 0;
    if (nl_parse_address(address, &host, &port) == NL_OK && !nl_dns_is_ip(host)) {
        lock_cache();
        struct name *n = find_or_add_entry(host);
        if (n != NULL && (refresh || n->answer.count == 0)) {
            start_lookup_if_due(n, nl_clock_mono_ms());
        }
        unlock_cache();
    }
    free(host);
}

void nl_dns_confirm(const char *host, uint64_t id) {
    if (nl_dns_is_ip(host)) {
        return;
    }
    lock_cache();
    struct name *n = find_or_add_entry(host);
    if (n != NULL && id == hash_address_set(&n->answer) && id != hash_address_set(&n->confirmed)) {
        n->confirmed = n->answer;
        cache.changed = true;
        save_changes();
    }
    unlock_cache();
}

void nl_dns_note_turn(const char *host, const char *ip) {
    lock_cache();
    struct name *n = find_or_add_entry(host);
    if (n != NULL) {
        snprintf(n->turn, sizeof n->turn, "%s", ip);
    }
    unlock_cache();
}

unsigned nl_dns_next_turn(const char *host, const struct nl_dns_result *result) {
    unsigned next = 0;
    lock_cache();
    const struct name *n = find_or_add_entry(host);
    for (unsigned i = 0; n != NULL && i + 1 < result->count; i++) {
        if (strcmp(result->ips[i], n->turn) == 0) {
            next = i + 1;
        }
    }
    unlock_cache();
    return next;
}
