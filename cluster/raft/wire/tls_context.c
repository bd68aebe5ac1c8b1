// The certificate, key and CA of this node as OpenSSL wants them.

#include <arpa/inet.h>
#include <openssl/err.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/raft/wire/tls_internal.h"
#include "common/base/err.h"
#include "common/tls/load.h"
#include "common/tls/tls_files.h"

struct nl_tls_context {
    struct nl_tls_files *files;
    char *host;  // that the certificate must be for; NULL: any
    SSL_CTX *ssl;
};

SSL_CTX *nl_tls_context_ssl(const struct nl_tls_context *context) {
    return context->ssl;
}

// ---- names -------------------------------------------------------------------

bool nl_tls_is_address(const char *host) {
    unsigned char address[sizeof(struct in6_addr)];
    return inet_pton(AF_INET, host, address) == 1 || inet_pton(AF_INET6, host, address) == 1;
}

bool nl_tls_cert_names(X509 *cert, const char *host) {
    return cert != NULL && (nl_tls_is_address(host) ? X509_check_ip_asc(cert, host, 0) == 1
                                                    : X509_check_host(cert, host, 0, 0, NULL) == 1);
}

// ---- from PEM ----------------------------------------------------------------

// No session is ever resumed: connections are few and long, and a resumed one would skip the
// certificates.
static bool configure(SSL_CTX *ssl, struct nl_tls_pem pem, enum nl_tls_file *ret_bad) {
    SSL_CTX_set_verify(ssl, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, NULL);
    SSL_CTX_set_session_cache_mode(ssl, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_options(ssl, SSL_OP_NO_TICKET);
    SSL_CTX_set_read_ahead(ssl, 1);  // a record and its header in one read
    return SSL_CTX_set_min_proto_version(ssl, TLS1_3_VERSION) == 1 &&
           SSL_CTX_set_num_tickets(ssl, 0) == 1 && nl_tls_load(ssl, pem, ret_bad);
}

static int build(struct nl_tls_context *context, char *error_text, size_t error_size) {
    SSL_CTX *ssl = SSL_CTX_new(TLS_method());
    enum nl_tls_file bad = NL_TLS_CERT;
    ERR_clear_error();
    if (ssl == NULL || !configure(ssl, nl_tls_files_pem(context->files), &bad)) {
        const char *why = ERR_reason_error_string(ERR_peek_last_error());
        snprintf(error_text, error_size, "%s can't be used for TLS: %s",
                 nl_tls_files_path(context->files, bad), why != NULL ? why : "no memory");
        ERR_clear_error();
        SSL_CTX_free(ssl);
        return NL_EINVAL;
    }
    ERR_clear_error();
    // The others would refuse it.
    if (context->host != NULL && !nl_tls_cert_names(SSL_CTX_get0_certificate(ssl), context->host)) {
        snprintf(error_text, error_size,
                 "the TLS certificate does not name %.200s, the host of this node's raft address",
                 context->host);
        SSL_CTX_free(ssl);
        return NL_EINVAL;
    }
    SSL_CTX_free(context->ssl);
    context->ssl = ssl;
    return NL_OK;
}

// ---- life --------------------------------------------------------------------

int nl_tls_context_new(const char *ca_file, const char *cert_file, const char *key_file,
                       const char *host, struct nl_tls_context **ret, char *error_text,
                       size_t error_size) {
    if (ca_file == NULL || cert_file == NULL || key_file == NULL) {
        snprintf(error_text, error_size, "TLS between nodes needs a CA, a certificate and a key");
        return NL_EINVAL;
    }
    struct nl_tls_context *context = calloc(1, sizeof *context);
    if (context == NULL || (host != NULL && (context->host = strdup(host)) == NULL)) {
        snprintf(error_text, error_size, "no memory");
        nl_tls_context_free(context);
        return NL_ENOMEM;
    }
    int rv =
        nl_tls_files_open(ca_file, cert_file, key_file, &context->files, error_text, error_size);
    rv = rv == NL_OK ? build(context, error_text, error_size) : rv;
    if (rv != NL_OK) {
        nl_tls_context_free(context);
        return rv;
    }
    *ret = context;
    return NL_OK;
}

int nl_tls_context_reload(struct nl_tls_context *context, bool force, char *error_text,
                          size_t error_size) {
    bool is_new = false;
    int rv = nl_tls_files_reload(context->files, force, &is_new, error_text, error_size);
    return rv == NL_OK && is_new ? build(context, error_text, error_size) : rv;
}

void nl_tls_context_free(struct nl_tls_context *context) {
    if (context == NULL) {
        return;
    }
    SSL_CTX_free(context->ssl);
    nl_tls_files_close(context->files);
    free(context->host);
    free(context);
}
