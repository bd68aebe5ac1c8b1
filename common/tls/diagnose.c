#include "common/tls/diagnose.h"

#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/safe_text.h"
#include "common/config/value.h"
#include "common/net/dns.h"
#include "common/net/proxy.h"
#include "common/tls/errors.h"
#include "common/tls/load.h"
#include "common/tls/tls_files.h"

struct asking {
    const struct nl_tls_diagnose *ask;
    struct nl_tls_diagnosis *answer;
    const char *host;  // the name that the certificate must contain
    uint64_t deadline_ms;
    int fd;
    SSL *ssl;
    bool found;        // the diagnosis in `answer` is complete
    bool cert_wanted;  // the peer asked for a client certificate
};

static bool finish_diagnosis(struct asking *a, const char *next) {
    snprintf(a->answer->next, sizeof a->answer->next, "%s", next);
    a->found = true;
    return true;
}

// ---- connection ------------------------------------------------------------

static bool wait_for_socket(const struct asking *a, short events) {
    struct pollfd poll_fd = {.fd = a->fd, .events = events};
    uint64_t now = nl_clock_mono_ms();
    return now < a->deadline_ms && poll(&poll_fd, 1, (int)(a->deadline_ms - now)) == 1;
}

static bool connect_to_address(struct asking *a, const struct addrinfo *to) {
    int error = 0;
    socklen_t len = sizeof error;
    a->fd = socket(to->ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (a->fd < 0) {
        return false;
    }
    bool ok = connect(a->fd, to->ai_addr, to->ai_addrlen) == 0 ||
              (errno == EINPROGRESS && wait_for_socket(a, POLLOUT) &&
               getsockopt(a->fd, SOL_SOCKET, SO_ERROR, &error, &len) == 0 && error == 0);
    if (!ok) {
        close(a->fd);
        a->fd = -1;
    }
    return ok;
}

static bool connect_through_proxy(struct asking *a, const char *host, uint16_t port) {
    a->deadline_ms = nl_clock_mono_ms() + a->ask->timeout_ms;
    a->fd = nl_proxy_connect(a->ask->proxy, host, port, a->ask->timeout_ms, a->answer->why,
                             sizeof a->answer->why);
    if (a->fd >= 0) {
        (void)fcntl(a->fd, F_SETFL, O_NONBLOCK);
    } else if (a->answer->why[0] != '\0') {
        a->answer->is_proxy = true;
        a->answer->no_target = a->fd == NL_PROXY_NO_TARGET;
        finish_diagnosis(
            a, a->answer->no_target
                   ? "check that the node is running and that the proxy can reach it"
                   : "check the proxy setting, its password file and the proxy's access rules");
    }
    return a->fd >= 0;
}

static bool connect_to_host(struct asking *a, const char *host, uint16_t port) {
    if (nl_proxy_or_default(a->ask->proxy)->address[0] != '\0') {
        return connect_through_proxy(a, host, port);
    }
    struct nl_dns_result found;
    bool ok = false;
    if (!nl_dns_resolve(host, port, &found)) {
        return false;
    }
    a->deadline_ms = nl_clock_mono_ms() + a->ask->timeout_ms;
    for (const struct addrinfo *to = found.list; to != NULL && !ok; to = to->ai_next) {
        ok = connect_to_address(a, to);
    }
    return ok;
}

// Repeats `step` until it no longer needs to wait. Returns the result of SSL_get_error.
static int run_ssl_step(struct asking *a, int (*step)(SSL *ssl)) {
    for (;;) {
        ERR_clear_error();
        int rv = step(a->ssl);
        int error = rv == 1 ? SSL_ERROR_NONE : SSL_get_error(a->ssl, rv);
        if ((error != SSL_ERROR_WANT_READ || !wait_for_socket(a, POLLIN)) &&
            (error != SSL_ERROR_WANT_WRITE || !wait_for_socket(a, POLLOUT))) {
            return error;
        }
    }
}

static int read_byte(SSL *ssl) {
    char byte;
    return SSL_read(ssl, &byte, 1);
}

// ---- problems with the peer's certificate ------------------------------------

static const char *advice_for_verify_error(const struct asking *a, long code, char *text,
                                           size_t size) {
    char clock[NL_TLS_CLOCK_SIZE];
    switch (code) {
        case X509_V_ERR_HOSTNAME_MISMATCH:
        case X509_V_ERR_IP_ADDRESS_MISMATCH:
            return "use an address that the certificate names, or issue a certificate for this "
                   "address (subjectAltName)";
        case X509_V_ERR_CERT_HAS_EXPIRED:
            snprintf(text, size,
                     "%s. Otherwise install a new certificate on the node and send it SIGHUP",
                     nl_tls_clock_advice(clock));
            return text;
        case X509_V_ERR_CERT_NOT_YET_VALID:
            snprintf(text, size,
                     "%s. Otherwise check the clock of the host that issued the certificate",
                     nl_tls_clock_advice(clock));
            return text;
        default:
            snprintf(text, size,
                     "specify the CA certificate of this cluster with %s; append any intermediate "
                     "certificate to the node's tls-cert-file",
                     a->ask->terms->ca);
            return text;
    }
}

static int on_verify_certificate(int ok, X509_STORE_CTX *store) {
    SSL *ssl = X509_STORE_CTX_get_ex_data(store, SSL_get_ex_data_X509_STORE_CTX_idx());
    struct asking *a = SSL_get_app_data(ssl);
    if (ok == 1 || a->ask->ca_file == NULL) {
        return 1;
    }
    const struct nl_tls_verdict verdict = {
        .code = X509_STORE_CTX_get_error(store),
        .depth = X509_STORE_CTX_get_error_depth(store),
        .cert = X509_STORE_CTX_get_current_cert(store),
        .ca = a->ask->ca_file,
        .wanted = a->ask->server_name != NULL ? nl_safe_host(a->host) : a->host};
    char text[sizeof a->answer->why - 32], next[sizeof a->answer->next];
    nl_tls_verdict_text(&verdict, text, sizeof text);
    snprintf(a->answer->why, sizeof a->answer->why, "its certificate %s", text);
    finish_diagnosis(a, advice_for_verify_error(a, verdict.code, next, sizeof next));
    return 0;
}

// ---- problems with our certificate -------------------------------------------

static int on_client_cert_request(SSL *ssl, void *user) {
    struct asking *a = user;
    (void)ssl;
    a->cert_wanted = true;
    return 1;
}

// Whether the peer's list of accepted CAs has an issuer of our certificate or its chain. The peer
// need not send a list.
static bool is_issuer_accepted(const struct asking *a, const X509 *cert) {
    const STACK_OF(X509_NAME) *names = SSL_get0_peer_CA_list(a->ssl);
    STACK_OF(X509) *chain = NULL;
    SSL_get0_chain_certs(a->ssl, &chain);
    int n = names != NULL ? sk_X509_NAME_num(names) : 0;
    for (int i = 0; i < n; i++) {
        const X509_NAME *name = sk_X509_NAME_value(names, i);
        bool taken = X509_NAME_cmp(name, X509_get_issuer_name(cert)) == 0;
        for (int k = 0; !taken && k < sk_X509_num(chain); k++) {
            taken = X509_NAME_cmp(name, X509_get_issuer_name(sk_X509_value(chain, k))) == 0;
        }
        if (taken) {
            return true;
        }
    }
    return n == 0;
}

// Explains why the peer rejected our certificate. A gRPC server closes the connection without a TLS
// alert, so the reason is inferred from local information.
static bool diagnose_rejected_cert(struct asking *a) {
    struct nl_tls_diagnosis *answer = a->answer;
    const char *file = a->ask->cert_file;
    const X509 *cert = SSL_get_certificate(a->ssl);
    char text[200];
    if (cert == NULL) {
        snprintf(answer->why, sizeof answer->why,
                 "it requires a client certificate, and none is configured");
        snprintf(text, sizeof text, "specify one with %s", a->ask->terms->cert);
        return finish_diagnosis(a, text);
    }
    if (nl_tls_date_problem(cert, text, sizeof text)) {
        snprintf(answer->why, sizeof answer->why, "it refuses the client certificate %s, which %s",
                 file, text);
        char clock[NL_TLS_CLOCK_SIZE];
        snprintf(text, sizeof text, "%s. Otherwise issue a new client certificate",
                 nl_tls_clock_advice(clock));
        return finish_diagnosis(a, text);
    }
    if (!is_issuer_accepted(a, cert)) {
        nl_tls_name_text(X509_get_issuer_name(cert), text, sizeof text);
        snprintf(answer->why, sizeof answer->why,
                 "it refuses the client certificate %s, which is not from a CA that it trusts "
                 "(issuer: %s)",
                 file, text);
        return finish_diagnosis(
            a,
            "use a client certificate from this cluster's CA, with any intermediate "
            "certificate appended to the file");
    }
    snprintf(answer->why, sizeof answer->why, "it refuses the client certificate %s", file);
    return finish_diagnosis(
        a,
        "check the clocks of both hosts, and that the node's tls-ca-file contains the "
        "certificate's CA");
}

// ---- the handshake -----------------------------------------------------------

static bool is_plaintext_peer_error(void) {
    unsigned long code = ERR_peek_last_error();
    int reason = ERR_GET_LIB(code) == ERR_LIB_SSL ? ERR_GET_REASON(code) : 0;
    return reason == SSL_R_WRONG_VERSION_NUMBER || reason == SSL_R_PACKET_LENGTH_TOO_LONG ||
           reason == SSL_R_HTTP_REQUEST || reason == SSL_R_RECORD_LENGTH_MISMATCH;
}

static bool diagnose_web_server(struct asking *a) {
    snprintf(a->answer->why, sizeof a->answer->why,
             "it does not support HTTP/2, so it is probably a web port or an ordinary web proxy");
    return finish_diagnosis(
        a,
        "use the port of the node's grpc-address, not of its http-address; if a proxy is in "
        "between, enable HTTP/2 and gRPC on it");
}

// A server without HTTP/2 either rejects the handshake or completes it without choosing "h2".
static bool lacks_http2(const struct asking *a, int error) {
    const unsigned char *protocol = NULL;
    unsigned len = 0;
    if (error == SSL_ERROR_SSL) {
        return ERR_GET_REASON(ERR_peek_last_error()) == SSL_R_TLSV1_ALERT_NO_APPLICATION_PROTOCOL;
    }
    SSL_get0_alpn_selected(a->ssl, &protocol, &len);
    return error == SSL_ERROR_NONE && len == 0;
}

static bool diagnose_handshake(struct asking *a) {
    char next[200];
    int error = run_ssl_step(a, SSL_connect);
    if (a->found) {
        return true;
    }
    if (lacks_http2(a, error)) {
        return diagnose_web_server(a);
    }
    if (a->ask->ca_file == NULL) {
        if (error != SSL_ERROR_NONE) {
            return false;
        }
        snprintf(a->answer->why, sizeof a->answer->why, "it uses TLS, but this side does not");
        snprintf(next, sizeof next,
                 "specify the CA certificate of this cluster with %s, and remove %s",
                 a->ask->terms->ca, a->ask->terms->plain);
        return finish_diagnosis(a, next);
    }
    if (error == SSL_ERROR_SSL && is_plaintext_peer_error()) {
        snprintf(a->answer->why, sizeof a->answer->why, "it does not use TLS, but this side does");
        snprintf(next, sizeof next,
                 "check that this is the port of the node's grpc-address; then configure tls-* on "
                 "the node, or use %s here",
                 a->ask->terms->plain);
        return finish_diagnosis(a, next);
    }
    // In TLS 1.3, the peer checks our certificate after our side of the handshake is complete.
    if (error == SSL_ERROR_NONE) {
        error = run_ssl_step(a, read_byte);
    }
    bool over =
        error == SSL_ERROR_SSL || error == SSL_ERROR_SYSCALL || error == SSL_ERROR_ZERO_RETURN;
    return over && a->cert_wanted && diagnose_rejected_cert(a);
}

static bool set_expected_host(SSL *ssl, const char *host) {
    return nl_tls_is_ip_address(host)
               ? X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(ssl), host) == 1
               : SSL_set1_host(ssl, host) == 1 && SSL_set_tlsext_host_name(ssl, host) == 1;
}

static bool diagnose_with_context(struct asking *a, SSL_CTX *ssl) {
    static const unsigned char h2[] = "\x02h2";
    SSL_CTX_set_verify(ssl, SSL_VERIFY_PEER, on_verify_certificate);
    SSL_CTX_set_cert_cb(ssl, on_client_cert_request, a);
    SSL_CTX_set_alpn_protos(ssl, h2, sizeof h2 - 1);
    a->ssl = SSL_new(ssl);
    bool ok = a->ssl != NULL && SSL_set_app_data(a->ssl, a) == 1 &&
              SSL_set_fd(a->ssl, a->fd) == 1 && set_expected_host(a->ssl, a->host) &&
              diagnose_handshake(a);
    SSL_free(a->ssl);
    return ok;
}

// Creates a TLS context from the current files. If a file is unusable, records that as the
// diagnosis.
static SSL_CTX *load_tls_context(struct asking *a) {
    const struct nl_tls_diagnose *ask = a->ask;
    struct nl_tls_files *files = NULL;
    enum nl_tls_file bad;
    SSL_CTX *ssl = SSL_CTX_new(TLS_client_method());
    if (ssl == NULL || ask->ca_file == NULL) {
        return ssl;
    }
    const char *const names[] = {ask->ca_file, ask->cert_file, ask->key_file};
    int rv = ask->pem != NULL ? nl_tls_files_from_pem(ask->pem, &files)
                              : nl_tls_files_open(ask->ca_file, ask->cert_file, ask->key_file,
                                                  &files, a->answer->why, sizeof a->answer->why);
    if (rv != NL_OK || !nl_tls_load(ssl, nl_tls_files_pem(files), &bad)) {
        if (rv == NL_OK) {
            const char *why = ERR_reason_error_string(ERR_peek_last_error());
            snprintf(a->answer->why, sizeof a->answer->why, "%s can't be used for TLS: %s",
                     names[bad], why != NULL ? why : "no memory");
        }
        finish_diagnosis(a, "fix or replace the file");
        SSL_CTX_free(ssl);
        ssl = NULL;
    }
    nl_tls_files_close(files);
    return ssl;
}

enum greeting { GREETING_NOT_REJECTED, GREETING_HTTP1, GREETING_REJECTED };

// Greets the peer in plaintext HTTP/2, and tells how it answers.
static enum greeting greet(struct asking *a, const char *host, uint16_t port) {
    static const char PREFACE[] = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    enum greeting result = GREETING_NOT_REJECTED;
    char first = 0;
    if (!connect_to_host(a, host, port)) {
        return result;
    }
    if (send(a->fd, PREFACE, strlen(PREFACE), MSG_NOSIGNAL) > 0 && wait_for_socket(a, POLLIN)) {
        if (recv(a->fd, &first, 1, 0) != 1 || first == SSL3_RT_ALERT) {
            result = GREETING_REJECTED;
        } else if (first == 'H') {  // "HTTP/1.1 ..."; an HTTP/2 frame would start with a zero
            result = GREETING_HTTP1;
        }
    }
    close(a->fd);
    return result;
}

static void diagnose_peer(struct asking *a, SSL_CTX *ssl, const char *host, uint16_t port) {
    enum greeting greeting = GREETING_REJECTED;
    if (a->ask->ca_file == NULL) {
        greeting = greet(a, host, port);
    }
    // Some servers with TLS also answer plaintext in HTTP/1, so TLS is tried in both cases.
    if (greeting != GREETING_NOT_REJECTED && connect_to_host(a, host, port)) {
        diagnose_with_context(a, ssl);
        close(a->fd);
    }
    if (!a->found && greeting == GREETING_HTTP1) {
        diagnose_web_server(a);
    }
}

bool nl_tls_diagnose(const struct nl_tls_diagnose *ask, struct nl_tls_diagnosis *ret) {
    struct asking a = {.ask = ask, .answer = ret, .fd = -1};
    char *host = NULL;
    uint16_t port = 0;
    ret->is_proxy = ret->no_target = false;
    if (nl_parse_address(ask->address, &host, &port) != NL_OK) {
        return false;
    }
    a.host = ask->server_name != NULL ? ask->server_name : host;
    SSL_CTX *ssl = load_tls_context(&a);
    if (ssl != NULL) {
        diagnose_peer(&a, ssl, host, port);
    }
    SSL_CTX_free(ssl);
    ERR_clear_error();
    free(host);
    return a.found;
}
