#include "common/tls/ca_pin.h"

#include <errno.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/value.h"
#include "common/net/proxy.h"
#include "common/tls/errors.h"
#include "common/tls/generate.h"
#include "common/tls/load.h"
#include "common/tls/store.h"
#include "common/tls/system_ca.h"

static bool hash_certificate(const X509 *cert, uint8_t ret[NL_SHA256_LEN]) {
    unsigned n = 0;
    return X509_digest(cert, EVP_sha256(), ret, &n) == 1 && n == NL_SHA256_LEN;
}

int nl_tls_ca_pin_sha256(const char *cert_file, uint8_t ret[NL_SHA256_LEN]) {
    char stored[NL_TLS_STORED_SIZE];
    FILE *file = fopen(nl_tls_store_path(cert_file, stored), "re");
    if (file == NULL) {
        return nl_err_from_errno(errno);
    }
    BIO *in = BIO_new_fp(file, BIO_NOCLOSE);
    int rv = in != NULL ? NL_ENOTFOUND : NL_ENOMEM;
    X509 *cert;
    while (rv == NL_ENOTFOUND && (cert = nl_tls_next_cert(in)) != NULL) {
        rv = nl_tls_is_root_ca(cert) && hash_certificate(cert, ret) ? NL_OK : rv;
        X509_free(cert);
    }
    BIO_free(in);
    fclose(file);
    ERR_clear_error();
    return rv;
}

// ---- from a node -------------------------------------------------------------

static X509 *find_root_by_hash(const STACK_OF(X509) * chain, const uint8_t sha256[NL_SHA256_LEN]) {
    uint8_t found[NL_SHA256_LEN];
    for (int i = 0; i < sk_X509_num(chain); i++) {
        X509 *cert = sk_X509_value(chain, i);
        if (nl_tls_is_root_ca(cert) && hash_certificate(cert, found) &&
            memcmp(found, sha256, sizeof found) == 0) {
            return cert;
        }
    }
    return NULL;
}

struct verification {
    int code;                                  // X509_V_OK or X509_V_ERR_*
    char date_problem[NL_TLS_DATE_SIZE + 64];  // "": the dates are not the cause
};

// Checks that the peer's certificate chains to a CA in `store`. The TLS handshake has already
// proved that the peer holds the certificate's key.
static struct verification verify_peer(const SSL *ssl, X509_STORE *store) {
    X509_STORE_CTX *ctx = X509_STORE_CTX_new();
    struct verification v = {.code = X509_V_ERR_UNSPECIFIED};
    if (ctx != NULL &&
        X509_STORE_CTX_init(ctx, store, SSL_get0_peer_certificate(ssl),
                            SSL_get_peer_cert_chain(ssl)) == 1 &&
        X509_STORE_CTX_set_default(ctx, "ssl_server") == 1) {
        if (X509_verify_cert(ctx) == 1) {
            v.code = X509_V_OK;
        } else if (X509_STORE_CTX_get_error(ctx) != X509_V_OK) {
            v.code = X509_STORE_CTX_get_error(ctx);
        }
    }
    if (v.code == X509_V_ERR_CERT_HAS_EXPIRED || v.code == X509_V_ERR_CERT_NOT_YET_VALID) {
        (void)nl_tls_date_problem(X509_STORE_CTX_get_current_cert(ctx), v.date_problem,
                                  sizeof v.date_problem);
    }
    X509_STORE_CTX_free(ctx);
    return v;
}

static struct verification verify_with_root(const SSL *ssl, X509 *root) {
    X509_STORE *store = X509_STORE_new();
    struct verification v = {.code = X509_V_ERR_OUT_OF_MEM};
    if (store != NULL && X509_STORE_add_cert(store, root) == 1) {
        v = verify_peer(ssl, store);
    }
    X509_STORE_free(store);
    return v;
}

static struct verification verify_with_file(const SSL *ssl, const char *ca_file) {
    X509_STORE *store = X509_STORE_new();
    struct verification v = {.code = X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY};
    if (store != NULL && ca_file != NULL && X509_STORE_load_file(store, ca_file) == 1) {
        v = verify_peer(ssl, store);
    }
    X509_STORE_free(store);
    return v;
}

static void explain_dates(const struct verification *v, char *text, size_t size) {
    char clock[NL_TLS_CLOCK_SIZE];
    nl_text_format(text, size, "has a certificate that %s; %s. Otherwise replace that certificate",
                   v->date_problem, nl_tls_clock_advice(clock));
}

struct wanted {
    const struct nl_tls_ca_pin_query *query;
    struct nl_tls_ca_pin *ret;
};

// Returns "" if the address is malformed.
static const char *host_of(const char *address, char out[NL_TLS_HOST_SIZE]) {
    char *host = NULL;
    uint16_t port;
    bool ok = nl_parse_address(address, &host, &port) == NL_OK && strlen(host) < NL_TLS_HOST_SIZE;
    nl_text_format(out, NL_TLS_HOST_SIZE, "%s", ok ? host : "");
    free(host);
    return out;
}

static bool is_valid_for_host(X509 *cert, const char *host) {
    if (nl_tls_is_ip_address(host)) {
        return X509_check_ip_asc(cert, host, 0) == 1;
    }
    return host[0] != '\0' && X509_check_host(cert, host, 0, 0, NULL) == 1;
}

static void read_names(X509 *cert, const struct nl_tls_ca_pin_query *query,
                       struct nl_tls_ca_pin *ret) {
    char other[NL_TLS_HOST_SIZE];
    ret->any_node = X509_check_host(cert, NL_TLS_ANY_NODE, 0, 0, NULL) == 1;
    ret->names_host = is_valid_for_host(cert, host_of(query->address, ret->host));
    ret->keeps_name = ret->names_host && !nl_tls_is_ip_address(ret->host);
    for (size_t i = 0; ret->keeps_name && i < query->n_addresses; i++) {
        ret->keeps_name = is_valid_for_host(cert, host_of(query->addresses[i], other));
    }
}

// Handles a peer that does not have the pinned CA. The system's CAs are consulted even if the query
// does not allow them, so that the error can name the missing setting.
static bool accept_public_certificate(const SSL *ssl, const struct wanted *wanted, char *text,
                                      size_t size) {
    struct nl_tls_ca_pin *ret = wanted->ret;
    const char *file = nl_tls_system_ca_file();
    struct verification v = {.code = X509_V_ERR_HOSTNAME_MISMATCH};
    if (ret->names_host) {
        v = verify_with_file(ssl, file);
    }
    if (v.code == X509_V_OK && wanted->query->allows_public) {
        ret->system_ca_file = file;
        return true;
    }
    ret->other_ca = true;
    ret->bad_dates = wanted->query->allows_public && v.date_problem[0] != '\0';
    if (ret->bad_dates) {
        explain_dates(&v, text, size);
    } else if (v.code == X509_V_OK) {
        nl_text_format(text, size,
                       "has a publicly trusted certificate, but only the cluster's CA is accepted "
                       "for this address. If it is the cluster's proxy, an administrator must set "
                       "public-tls-address on the nodes and create a new token or login command");
    } else if (wanted->query->allows_public) {
        nl_text_format(text, size,
                       "has a certificate that neither the cluster's CA nor this host's CAs (%s) "
                       "verify: %s. Check the proxy's certificate chain and this host's CA "
                       "certificates",
                       file != NULL ? file : "none installed",
                       X509_verify_cert_error_string(v.code));
    } else {
        nl_text_format(text, size,
                       "belongs to another cluster or to a proxy: its certificate is from another "
                       "CA");
    }
    return false;
}

static bool accept_peer(const SSL *ssl, void *user, char *text, size_t size) {
    const struct wanted *wanted = user;
    const uint8_t *sha256 = wanted->query->sha256;
    struct nl_tls_ca_pin *ret = wanted->ret;
    X509 *cert = SSL_get0_peer_certificate(ssl);
    if (cert == NULL) {
        snprintf(text, size, "presents no certificate");
        return false;
    }
    read_names(cert, wanted->query, ret);
    X509 *root = sha256 != NULL ? find_root_by_hash(SSL_get_peer_cert_chain(ssl), sha256) : NULL;
    if (root == NULL) {
        return accept_public_certificate(ssl, wanted, text, size);
    }
    struct verification v = verify_with_root(ssl, root);
    ret->other_ca = v.code != X509_V_OK;
    ret->bad_dates = v.date_problem[0] != '\0';
    if (ret->bad_dates) {
        explain_dates(&v, text, size);
        return false;
    }
    if (v.code != X509_V_OK) {
        nl_text_format(text, size, "has a certificate that the cluster's CA does not verify: %s",
                       X509_verify_cert_error_string(v.code));
        return false;
    }
    ret->pem = nl_tls_write_cert(root);
    snprintf(text, size, "no memory");
    return ret->pem != NULL;
}

// A callback that processes the certificates that a node presented. On failure, it writes the
// reason to `text`. The error message prints that reason after the node's address.
typedef bool (*take_fn)(const SSL *ssl, void *user, char *text, size_t size);

static void describe_failed_handshake(const char *host, char *text, size_t size) {
    bool timed_out = errno == EAGAIN;
    unsigned long code = ERR_peek_last_error();
    if (timed_out) {
        snprintf(text, size, "accepted the connection, but the TLS handshake timed out");
    } else if (ERR_GET_LIB(code) == ERR_LIB_SSL && ERR_GET_REASON(code) > SSL_AD_REASON_OFFSET) {
        const char *alert = SSL_alert_desc_string_long(ERR_GET_REASON(code) - SSL_AD_REASON_OFFSET);
        nl_text_format(text, size,
                       "refused the TLS handshake (%s). A proxy must serve HTTP/2 for the name %s",
                       alert, host);
    } else {
        snprintf(text, size, "doesn't speak TLS");
    }
}

static bool perform_handshake(int fd, const char *host, take_fn take, void *user, char *text,
                              size_t size) {
    static const unsigned char h2[] = "\x02h2";
    SSL_CTX *ctx = SSL_CTX_new(TLS_client_method());
    SSL *ssl = ctx != NULL ? SSL_new(ctx) : NULL;
    bool ok = ssl != NULL && SSL_set_fd(ssl, fd) == 1 &&
              (nl_tls_is_ip_address(host) || SSL_set_tlsext_host_name(ssl, host) == 1);
    snprintf(text, size, "no memory");
    if (ok) {
        SSL_set_verify(ssl, SSL_VERIFY_NONE, NULL);  // `take` verifies the chain
        SSL_set_alpn_protos(ssl, h2, sizeof h2 - 1);
        do {
            errno = 0;
            ok = SSL_connect(ssl) == 1;
        } while (!ok && errno == EINTR);
        if (!ok) {
            describe_failed_handshake(host, text, size);
        }
        ok = ok && take(ssl, user, text, size);
    }
    SSL_free(ssl);
    SSL_CTX_free(ctx);
    ERR_clear_error();
    return ok;
}

static bool fetch_certificates(const char *address, uint32_t timeout_ms, take_fn take, void *user,
                               char *text, size_t size) {
    char *host = NULL;
    uint16_t port = 0;
    if (nl_parse_address(address, &host, &port) != NL_OK) {
        snprintf(text, size, "is not HOST:PORT");
        return false;
    }
    char why[400];
    int fd = nl_proxy_connect(NULL, host, port, timeout_ms, why, sizeof why);
    if (fd < 0) {
        free(host);
        snprintf(text, size, "can't be reached%s%s", why[0] != '\0' ? ": " : "", why);
        return false;
    }
    bool ok = perform_handshake(fd, host, take, user, text, size);
    free(host);
    close(fd);
    return ok;
}

bool nl_tls_ca_pin_fetch(const struct nl_tls_ca_pin_query *query, struct nl_tls_ca_pin *ret,
                         char *text, size_t size) {
    struct wanted wanted = {query, ret};
    *ret = (struct nl_tls_ca_pin){0};
    return fetch_certificates(query->address, query->timeout_ms, accept_peer, &wanted, text, size);
}

// ---- a node's whole chain ------------------------------------------------------

static bool extract_chain_pem(const SSL *ssl, void *user, char *text, size_t size) {
    char **ret = user;
    *ret = nl_tls_write_certs(SSL_get_peer_cert_chain(ssl));
    snprintf(text, size, "presents no certificate");
    return *ret != NULL;
}

char *nl_tls_ca_pin_shown(const char *address, uint32_t timeout_ms, char *text, size_t size) {
    char *shown = NULL;
    (void)fetch_certificates(address, timeout_ms, extract_chain_pem, &shown, text, size);
    return shown;
}
