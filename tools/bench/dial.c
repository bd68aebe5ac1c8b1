#include "tools/bench/dial.h"

#include <errno.h>
#include <netinet/tcp.h>
#include <openssl/err.h>
#include <openssl/x509v3.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <utlist.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/config/value.h"
#include "common/net/dns.h"
#include "common/net/proxy.h"
#include "common/tls/load.h"
#include "tools/bench/h2.h"

enum { READ_BYTES = 16384, UNPACKED_BYTES_MAX = 32 << 20, END_OF_REPLY = 0x0d0a0d0a };
enum { LEAVE_MS = 2000 };
static const uint64_t GRID_MS = 16;  // timers expire together, which saves wakeups

struct server {
    const char *address;
    char *host;
    uint16_t port;
    struct nl_dns_result found;  // IP addresses of the server, or of the proxy if one is used
    unsigned current;            // index into `found`; changes when a connection fails
    X509 *verified;              // the server's most recently verified certificate
};

struct nl_dialer {
    struct nl_dial_events events;
    SSL_CTX *tls;  // NULL: plaintext
    const char *server_name;
    uv_prepare_t flusher;  // flushes the connections once per event loop iteration
    struct nl_dial *unflushed, *left;
    size_t count;  // of open connections
    size_t n_servers;
    struct server servers[];
};

enum phase { CONNECTING, TUNNELING, HANDSHAKING, OPEN, CLOSED };

struct nl_dial {
    struct nl_dialer *dialer;
    struct server *server;
    void *user;
    enum phase phase;
    int fd, polled;  // `polled` holds the events that `poll` waits for
    unsigned ip;     // index into server->found
    bool answered;
    uint32_t reply_tail;  // the last four bytes from the proxy
    uv_poll_t poll;
    uv_timer_t timer;
    uint64_t timer_at_ms;  // 0: the timer is stopped
    unsigned handles;      // of these two, how many are not closed
    SSL *ssl;
    struct nl_h2 h2;
    // links in the dialer's `unflushed` list; prev is NULL if not listed
    struct nl_dial *prev, *next;
    struct nl_dial *left_prev, *left_next;  // the same for its `left` list
};

static void on_poll(uv_poll_t *poll, int status, int events);
static void read_connection(struct nl_dial *d);

static bool was_left(const struct nl_dial *d) {
    return d->left_prev != NULL;
}

static void end_connection(struct nl_dial *d, enum nl_rpc_code code, const char *why) {
    if (was_left(d)) {
        nl_dial_close(d);
    } else {
        d->dialer->events.ended(d->user, code, why);
    }
}

static void fail_connection(struct nl_dial *d, const char *why) {
    end_connection(d, NL_RPC_UNAVAILABLE, why);
}

static void set_poll_events(struct nl_dial *d, int events) {
    if (events != d->polled) {
        d->polled = events;
        uv_poll_start(&d->poll, events, on_poll);
    }
}

// Handles a read, write or handshake that returned `result` without progress. Either waits for the
// socket or fails the connection.
static void wait_or_fail(struct nl_dial *d, int result, bool writing) {
    int error = d->ssl != NULL ? SSL_get_error(d->ssl, result) : SSL_ERROR_SYSCALL;
    if (d->ssl == NULL && result < 0 && errno == EAGAIN) {
        error = writing ? SSL_ERROR_WANT_WRITE : SSL_ERROR_WANT_READ;
    }
    if (error == SSL_ERROR_WANT_WRITE) {
        set_poll_events(d, UV_READABLE | UV_WRITABLE);
    } else if (error != SSL_ERROR_WANT_READ) {
        const char *why = error == SSL_ERROR_SSL ? ERR_reason_error_string(ERR_peek_error()) : NULL;
        ERR_clear_error();
        fail_connection(d, why != NULL ? why : "the connection was closed");
    }
}

// ---- writing ---------------------------------------------------------------

static void set_unflushed(struct nl_dial *d, bool unflushed) {
    if (unflushed && d->prev == NULL) {
        DL_APPEND(d->dialer->unflushed, d);
    } else if (!unflushed && d->prev != NULL) {
        DL_DELETE(d->dialer->unflushed, d);
        d->prev = NULL;
    }
}

static void on_timer(uv_timer_t *timer) {
    struct nl_dial *d = timer->data;
    d->timer_at_ms = 0;
    if (was_left(d)) {
        nl_dial_close(d);
        return;
    }
    set_unflushed(d, true);
    if (nl_h2_timed_out(&d->h2, nl_clock_mono_ms())) {
        read_connection(d);  // the answer may be waiting because this process is behind
    }
    if (d->phase == OPEN && nl_h2_timed_out(&d->h2, nl_clock_mono_ms())) {
        fail_connection(d, "the node did not answer a keepalive ping");
    }
}

static void pump(struct nl_dial *d) {
    uint64_t now_ms = nl_clock_mono_ms();
    nl_h2_pump(&d->h2, now_ms);
    uint64_t at_ms = nl_h2_deadline_ms(&d->h2);
    if (at_ms != UINT64_MAX && !was_left(d) && (d->timer_at_ms == 0 || at_ms < d->timer_at_ms)) {
        d->timer_at_ms = at_ms;
        uv_timer_start(&d->timer, on_timer, roundup(MAX(at_ms, now_ms + 1), GRID_MS) - now_ms, 0);
    }
}

static void flush_connection(struct nl_dial *d) {
    struct nl_h2_bytes *out = &d->h2.out;
    set_unflushed(d, false);
    if (d->phase != OPEN) {
        return;
    }
    pump(d);
    while (out->start < out->end) {
        size_t len = out->end - out->start;
        int n = d->ssl != NULL ? SSL_write(d->ssl, out->data + out->start, (int)len)
                               : (int)send(d->fd, out->data + out->start, len, MSG_NOSIGNAL);
        if (n <= 0) {
            wait_or_fail(d, n, true);
            return;
        }
        out->start += (size_t)n;
    }
    set_poll_events(d, UV_READABLE);
}

static void flush_all(struct nl_dialer *dialer) {
    while (dialer->unflushed != NULL) {
        flush_connection(dialer->unflushed);
    }
}

static void on_loop_iteration(uv_prepare_t *flusher) {
    ERR_clear_error();
    flush_all(flusher->data);
}

int nl_dial_send(struct nl_dial *d, const Nodelink__V1__TaskResponse *response) {
    set_unflushed(d, true);
    return nl_h2_send(&d->h2, &response->base);
}

void nl_dial_leave(struct nl_dial *d) {
    DL_APPEND2(d->dialer->left, d, left_prev, left_next);
    uv_timer_start(&d->timer, on_timer, LEAVE_MS, 0);
    nl_h2_half_close(&d->h2);
    flush_connection(d);
}

// ---- reading ---------------------------------------------------------------

static void on_stream_end(struct nl_dial *d) {
    char code[4], message[200], why[256];
    uint64_t number = 0;
    nl_h2_header(&d->h2, "grpc-status", code, sizeof code);
    nl_h2_header(&d->h2, "grpc-message", message, sizeof message);
    if (nl_parse_u64(code, &number) != NL_OK || number > NL_RPC_UNAUTHENTICATED) {
        number = NL_RPC_UNKNOWN;
    }
    snprintf(why, sizeof why, "%s: %s", nl_rpc_code_name((enum nl_rpc_code)number), message);
    if (d->h2.error != NULL) {
        fail_connection(d, d->h2.error);
    } else {
        end_connection(d, (enum nl_rpc_code)number, why);
    }
}

static void on_message(struct nl_dial *d, ProtobufCBinaryData data) {
    ProtobufCMessage *message = NULL;
    if (nl_rpc_unpack(&nodelink__v1__task_request__descriptor, data.data, data.len,
                      UNPACKED_BYTES_MAX, &message) != NL_OK) {
        fail_connection(d, "a message of the node cannot be decoded");
        return;
    }
    d->dialer->events.message(d->user, (const void *)message);
    nl_rpc_message_free(message);
}

static void dispatch_h2_events(struct nl_dial *d) {
    ProtobufCBinaryData data;
    enum nl_h2_event event;
    while (d->phase == OPEN && (event = nl_h2_next(&d->h2, &data)) != NL_H2_NOTHING) {
        if (event == NL_H2_END) {
            on_stream_end(d);
        } else if (was_left(d)) {
            continue;
        } else if (event == NL_H2_HEADERS) {
            d->dialer->events.headers(d->user);
        } else {
            on_message(d, data);
        }
    }
}

static void report_first_response(struct nl_dial *d) {
    if (!d->answered) {
        d->answered = true;
        d->dialer->events.handshake(d->user);
    }
}

static void read_connection(struct nl_dial *d) {
    char buffer[READ_BYTES];
    do {
        int n = d->ssl != NULL ? SSL_read(d->ssl, buffer, sizeof buffer)
                               : (int)recv(d->fd, buffer, sizeof buffer, 0);
        if (n <= 0) {
            wait_or_fail(d, n, false);
            return;
        }
        report_first_response(d);
        nl_h2_feed(&d->h2, buffer, (size_t)n, nl_clock_mono_ms());
        dispatch_h2_events(d);
    } while (d->phase == OPEN && d->ssl != NULL && SSL_has_pending(d->ssl));
}

bool nl_dial_is_connected(const struct nl_dial *d) {
    return d->h2.has_settings;
}

uint64_t nl_dial_pinged_ms(const struct nl_dial *d) {
    return d->h2.pinging ? d->h2.keepalive_at_ms - NL_H2_KEEPALIVE_TIMEOUT_MS : 0;
}

bool nl_dial_header(const struct nl_dial *d, const char *name, char *out, size_t size) {
    return nl_h2_header(&d->h2, name, out, size);
}

// ---- connecting ------------------------------------------------------------

// Verifies each server's certificate chain only once and remembers the result. In every handshake,
// the server must still prove that it has the certificate's private key.
static int verify_certificate(X509_STORE_CTX *store, void *user) {
    (void)user;
    SSL *ssl = X509_STORE_CTX_get_ex_data(store, SSL_get_ex_data_X509_STORE_CTX_idx());
    struct server *server = SSL_get_app_data(ssl);
    X509 *cert = X509_STORE_CTX_get0_cert(store);
    if (server->verified != NULL && X509_cmp(server->verified, cert) == 0) {
        return 1;
    }
    if (X509_verify_cert(store) != 1 || X509_up_ref(cert) != 1) {
        return 0;
    }
    X509_free(server->verified);
    server->verified = cert;
    return 1;
}

static bool set_expected_peer_name(SSL *ssl, const char *name) {
    if (nl_dns_is_ip(name)) {
        return X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(ssl), name) == 1;
    }
    return SSL_set1_host(ssl, name) == 1 && SSL_set_tlsext_host_name(ssl, name) == 1;
}

static void start_session(struct nl_dial *d) {
    const char *name = d->dialer->server_name != NULL ? d->dialer->server_name : d->server->host;
    d->phase = d->dialer->tls != NULL ? HANDSHAKING : OPEN;
    if (d->phase == HANDSHAKING &&
        ((d->ssl = SSL_new(d->dialer->tls)) == NULL || SSL_set_fd(d->ssl, d->fd) != 1 ||
         SSL_set_app_data(d->ssl, d->server) != 1 || !set_expected_peer_name(d->ssl, name))) {
        fail_connection(d, "cannot start a TLS session");
    }
}

static void continue_tls_handshake(struct nl_dial *d) {
    int result = SSL_connect(d->ssl);
    set_poll_events(d, UV_READABLE);
    if (BIO_number_read(SSL_get_rbio(d->ssl)) > 0) {
        report_first_response(d);
    }
    if (result == 1) {
        d->phase = OPEN;
    } else {
        wait_or_fail(d, result, false);
    }
}

// Skips the proxy's reply to CONNECT. Reads byte by byte, because whatever follows the reply
// belongs to the tunnel. The status is not checked: if the proxy refused, the following handshake
// fails.
static void skip_proxy_reply(struct nl_dial *d) {
    while (d->reply_tail != END_OF_REPLY) {
        uint8_t byte;
        int n = (int)recv(d->fd, &byte, 1, 0);
        if (n <= 0) {
            wait_or_fail(d, n, false);
            return;
        }
        d->reply_tail = d->reply_tail << 8 | byte;
    }
    start_session(d);
}

static void on_connected(struct nl_dial *d) {
    set_poll_events(d, UV_READABLE);
    if (nl_proxy_address() == NULL) {
        start_session(d);
    } else if (nl_proxy_request(NULL, d->fd, d->server->host, d->server->port)) {
        d->phase = TUNNELING;
    } else {
        fail_connection(d, "the proxy closed the connection");
    }
}

static void advance_connection(struct nl_dial *d) {
    if (d->phase == CONNECTING) {
        on_connected(d);
    }
    if (d->phase == TUNNELING) {
        skip_proxy_reply(d);
    }
    if (d->phase == HANDSHAKING) {
        continue_tls_handshake(d);
    }
    if (d->phase == OPEN) {
        read_connection(d);
    }
    flush_connection(d);
}

static void on_poll(uv_poll_t *poll, int status, int events) {
    struct nl_dial *d = poll->data;
    (void)events;
    ERR_clear_error();
    if (status < 0) {
        int error = 0;
        getsockopt(d->fd, SOL_SOCKET, SO_ERROR, &error, &(socklen_t){sizeof error});
        fail_connection(d, strerror(error != 0 ? error : ECONNRESET));
    } else {
        advance_connection(d);
    }
    flush_all(d->dialer);
}

static bool is_loopback(uint32_t address) {
    return address >> 24 == IN_LOOPBACKNET;
}

static bool bind_source(int fd, const struct addrinfo *to, uint32_t source) {
    const struct sockaddr_in *target = (const void *)to->ai_addr;
    const struct sockaddr_in from = {.sin_family = AF_INET, .sin_addr = {htonl(source)}};
    if (to->ai_family != AF_INET ||
        (is_loopback(source) && !is_loopback(ntohl(target->sin_addr.s_addr)))) {
        return true;
    }
    setsockopt(fd, IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, &(int){1}, sizeof(int));
    return bind(fd, (const struct sockaddr *)&from, sizeof from) == 0;
}

struct nl_dial *nl_dial_open(struct nl_dialer *dialer, size_t address, uint32_t source,
                             const struct nl_rpc_metadata *metadata, void *user,
                             const char **ret_why) {
    struct server *server = &dialer->servers[address];
    if (server->found.count == 0) {
        *ret_why = server->found.error;
        return NULL;
    }
    const struct addrinfo *to = &server->found.list[server->current % server->found.count];
    struct nl_dial *d = calloc(1, sizeof *d);
    int fd = d != NULL ? socket(to->ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0) : -1;
    if (fd < 0 || !bind_source(fd, to, source) ||
        (connect(fd, to->ai_addr, to->ai_addrlen) != 0 && errno != EINPROGRESS) ||
        uv_poll_init(dialer->flusher.loop, &d->poll, fd) != 0) {
        *ret_why = strerror(errno);
        server->current++;
        if (fd >= 0) {
            close(fd);
        }
        free(d);
        return NULL;
    }
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    d->dialer = dialer;
    d->server = server;
    d->ip = server->current;
    d->user = user;
    d->fd = fd;
    uv_timer_init(dialer->flusher.loop, &d->timer);
    d->poll.data = d->timer.data = d;
    d->handles = 2;
    dialer->count++;
    nl_h2_open(&d->h2, dialer->tls != NULL, server->address, "/nodelink.v1.TaskService/StreamTasks",
               metadata);
    set_poll_events(d, UV_WRITABLE);
    return d;
}

static void on_dial_closed(uv_handle_t *handle) {
    struct nl_dial *d = handle->data;
    if (--d->handles == 0) {
        SSL_free(d->ssl);
        nl_h2_close(&d->h2);
        free(d);
    }
}

void nl_dial_close(struct nl_dial *d) {
    if (d == NULL) {
        return;
    }
    d->server->current += d->phase == CONNECTING && d->ip == d->server->current;
    d->phase = CLOSED;
    set_unflushed(d, false);
    if (was_left(d)) {
        DL_DELETE2(d->dialer->left, d, left_prev, left_next);
    }
    d->dialer->count--;
    uv_close((uv_handle_t *)&d->timer, on_dial_closed);
    uv_close((uv_handle_t *)&d->poll, on_dial_closed);
    close(d->fd);
}

// ---- what all connections share --------------------------------------------

static bool load_tls(struct nl_dialer *dialer, const struct nl_rpc_tls *tls, char *why,
                     size_t why_size) {
    struct nl_tls_files *files;
    enum nl_tls_file bad;
    if (nl_tls_files_open(tls->ca_file, tls->cert_file, tls->key_file, &files, why, why_size) !=
        NL_OK) {
        return false;
    }
    SSL_CTX *context = dialer->tls = SSL_CTX_new(TLS_client_method());
    bool ok = context != NULL && nl_tls_load(context, nl_tls_files_pem(files), &bad) &&
              SSL_CTX_set1_groups_list(context, "P-256") == 1 &&  // the same curve as gRPC uses
              SSL_CTX_set_alpn_protos(context, (const uint8_t *)"\2h2", 3) == 0;
    nl_tls_files_close(files);
    if (!ok) {
        snprintf(why, why_size, "OpenSSL rejected the TLS files");
        return false;
    }
    dialer->server_name = tls->server_name;
    SSL_CTX_set_verify(context, SSL_VERIFY_PEER, NULL);
    SSL_CTX_set_cert_verify_callback(context, verify_certificate, NULL);
    SSL_CTX_set_read_ahead(context, 1);
    SSL_CTX_set_options(context, SSL_OP_IGNORE_UNEXPECTED_EOF);
    SSL_CTX_set_mode(context, SSL_MODE_RELEASE_BUFFERS | SSL_MODE_ENABLE_PARTIAL_WRITE |
                                  SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
    return true;
}

// Resolves the address. An error is only stored here, because the other addresses may work. It is
// reported when an agent tries this address.
static void resolve_server(struct server *server, const char *address) {
    const char *first_hop = nl_proxy_address() != NULL ? nl_proxy_address() : address;
    char *host = NULL;
    uint16_t port;
    server->address = address;
    if (nl_parse_address(address, &server->host, &server->port) == NL_OK &&
        nl_parse_address(first_hop, &host, &port) == NL_OK) {
        nl_dns_resolve(host, port, &server->found);
    } else {
        snprintf(server->found.error, sizeof server->found.error, "%s is not HOST:PORT", address);
    }
    free(host);
}

struct nl_dialer *nl_dialer_new(struct nl_bench *bench, const struct nl_dial_events *events) {
    const struct nl_client_target *target = &bench->cli->target;
    char why[512] = "out of memory";
    struct nl_dialer *dialer =
        calloc(1, sizeof *dialer + target->n_addresses * sizeof(struct server));
    if (dialer != NULL) {
        dialer->events = *events;
        uv_prepare_init(bench->loop, &dialer->flusher);
        dialer->flusher.data = dialer;
        uv_prepare_start(&dialer->flusher, on_loop_iteration);
    }
    if (dialer == NULL ||
        (target->tls.ca_file != NULL && !load_tls(dialer, &target->tls, why, sizeof why))) {
        nl_cli_fail(bench->cli, &(struct nl_failure){.code = "INTERNAL"},
                    "cannot simulate agents: %s", why);
        nl_dialer_free(dialer);
        return NULL;
    }
    for (; dialer->n_servers < target->n_addresses; dialer->n_servers++) {
        resolve_server(&dialer->servers[dialer->n_servers], target->addresses[dialer->n_servers]);
    }
    return dialer;
}

static void on_dialer_closed(uv_handle_t *handle) {
    struct nl_dialer *dialer = handle->data;
    for (size_t i = 0; i < dialer->n_servers; i++) {
        free(dialer->servers[i].host);
        X509_free(dialer->servers[i].verified);
    }
    SSL_CTX_free(dialer->tls);
    free(dialer);
}

void nl_dialer_free(struct nl_dialer *dialer) {
    if (dialer == NULL) {
        return;
    }
    while (dialer->left != NULL) {
        nl_dial_close(dialer->left);
    }
    uv_close((uv_handle_t *)&dialer->flusher, on_dialer_closed);
}

size_t nl_dialer_count(const struct nl_dialer *dialer) {
    return dialer->count;
}
