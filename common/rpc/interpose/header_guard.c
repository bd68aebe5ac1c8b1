#include "common/rpc/interpose/header_guard.h"

#include <errno.h>
#include <openssl/ssl.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/param.h>

#include "common/rpc/interpose/hand_over.h"
#include "common/rpc/interpose/header_meter.h"
#include "common/rpc/interpose/preauth_guard.h"

// Connections are found by descriptor without a lock, in pages that are never freed.
enum { PAGE_ENTRIES = 1024, PAGES = 4096 };

struct connection {
    _Atomic(struct nl_header_meter *) meter;  // NULL: the descriptor is not guarded
    int fd;
    bool has_tls;
    bool is_refused;
    bool is_held;  // refused, and preauth_guard.c closes it after a delay
};

static _Atomic(struct connection *) pages[PAGES];
static atomic_int ssl_index = -1;  // of an SSL object's pointer to its connection
static thread_local struct connection *awaits_ssl;

static struct connection *find_connection(int fd) {
    if (fd < 0 || fd >= PAGES * PAGE_ENTRIES) {
        return NULL;
    }
    struct connection *page = atomic_load(&pages[fd / PAGE_ENTRIES]);
    if (page == NULL || atomic_load(&page[fd % PAGE_ENTRIES].meter) == NULL) {
        return NULL;
    }
    return &page[fd % PAGE_ENTRIES];
}

// ---- opening and closing -------------------------------------------------------

static void on_new_ssl(void *ssl, void *value, CRYPTO_EX_DATA *data, int index, long number,
                       void *user) {
    (void)ssl;
    (void)value;
    (void)number;
    (void)user;
    if (awaits_ssl != NULL && CRYPTO_set_ex_data(data, index, awaits_ssl) != 1) {
        shutdown(awaits_ssl->fd, SHUT_RDWR);
    }
    awaits_ssl = NULL;
}

static void install_ssl_hook(void) {
    atomic_store(&ssl_index, SSL_get_ex_new_index(0, NULL, on_new_ssl, NULL, NULL));
}

static struct connection *get_page(int fd) {
    if (fd >= PAGES * PAGE_ENTRIES) {
        return NULL;
    }
    struct connection *page = atomic_load(&pages[fd / PAGE_ENTRIES]);
    if (page != NULL) {
        return page;
    }
    struct connection *fresh = calloc(PAGE_ENTRIES, sizeof *fresh);
    if (atomic_compare_exchange_strong(&pages[fd / PAGE_ENTRIES], &page, fresh)) {
        return fresh;
    }
    free(fresh);
    return page;
}

bool nl_header_guard_accepted(int fd, enum nl_header_guard_mode mode) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    awaits_ssl = NULL;
    nl_header_guard_closing(fd);  // in case its previous user bypassed close()
    if (fd < 0 || mode == NL_HEADER_GUARD_OFF) {
        return true;
    }
    if (mode == NL_HEADER_GUARD_TLS) {
        pthread_once(&once, install_ssl_hook);
        if (atomic_load(&ssl_index) < 0) {
            return false;
        }
    }
    struct connection *page = get_page(fd);
    struct nl_header_meter *meter = page != NULL ? nl_header_meter_new() : NULL;
    if (meter == NULL) {
        return false;
    }
    struct connection *c = &page[fd % PAGE_ENTRIES];
    c->fd = fd;
    c->has_tls = mode == NL_HEADER_GUARD_TLS;
    c->is_refused = c->is_held = false;
    atomic_store(&c->meter, meter);
    awaits_ssl = c->has_tls ? c : NULL;
    return true;
}

void nl_header_guard_closing(int fd) {
    struct connection *c = find_connection(fd);
    if (c != NULL) {
        NL_RPC_HAND_BACK(c);
        nl_header_meter_free(atomic_exchange(&c->meter, NULL));
    }
}

// ---- reading -------------------------------------------------------------------

static const char *describe_verdict(enum nl_header_verdict verdict) {
    switch (verdict) {
        case NL_HEADERS_TOO_LARGE:
            return "it sent oversized request headers";
        case NL_HEADERS_MALFORMED:
            return "it sent malformed request headers";
        default:
            return "the node has no memory for its request headers";
    }
}

static enum nl_header_verdict measure(struct connection *c, const void *data, size_t len) {
    size_t excess = 0;
    enum nl_header_verdict verdict =
        nl_header_meter_feed(atomic_load(&c->meter), data, len, &excess);
    if (verdict == NL_HEADERS_OK && excess > 0 && !nl_preauth_guard_expand(c->fd, excess)) {
        return NL_HEADERS_TOO_LARGE;
    }
    return verdict;
}

// Returns true if gRPC may parse these bytes.
static bool check_bytes(struct connection *c, const void *data, size_t len) {
    NL_RPC_HAND_BACK(c);
    enum nl_header_verdict verdict = c->is_refused ? NL_HEADERS_OK : measure(c, data, len);
    if (verdict != NL_HEADERS_OK) {
        c->is_refused = true;
        c->is_held = nl_preauth_guard_refuse(c->fd, describe_verdict(verdict));
    }
    bool may_parse = !c->is_refused;
    NL_RPC_HAND_OUT(c);
    return may_parse;
}

ssize_t nl_header_guard_received(int fd, const struct msghdr *message, size_t len) {
    struct connection *c = find_connection(fd);
    if (c == NULL || c->has_tls) {
        return (ssize_t)len;
    }
    const struct iovec *piece = message->msg_iov;
    for (size_t left = len; left > 0; piece++) {
        size_t n = MIN(left, piece->iov_len);
        if (!check_bytes(c, piece->iov_base, n)) {
            errno = EAGAIN;
            return c->is_held ? -1 : 0;
        }
        left -= n;
    }
    return (ssize_t)len;
}

// SSL_read_ex() does the work, because the original SSL_read() has no other name. The data of a
// refused connection is discarded, so that gRPC only sees that more data is needed.
static int read_tls(SSL *ssl, void *buffer, int size) {
    int index = atomic_load(&ssl_index);
    struct connection *c = index >= 0 ? SSL_get_ex_data(ssl, index) : NULL;
    size_t n;
    if (size < 0) {
        return -1;
    }
    while (SSL_read_ex(ssl, buffer, (size_t)size, &n) == 1) {
        if (c == NULL || check_bytes(c, buffer, n)) {
            return (int)n;
        }
    }
    return (SSL_get_shutdown(ssl) & SSL_RECEIVED_SHUTDOWN) != 0 ? 0 : -1;
}

// A program that links OpenSSL statically also contains the original, which replaces this weak
// definition. The static node therefore redirects its calls with the linker's --wrap option.
__attribute__((weak, visibility("default"))) int SSL_read(SSL *ssl, void *buf, int num) {
    return read_tls(ssl, buf, num);
}

int __wrap_SSL_read(SSL *ssl, void *buf, int num);

int __wrap_SSL_read(SSL *ssl, void *buf, int num) {
    return read_tls(ssl, buf, num);
}
