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
#include "common/config/value.h"
#include "common/net/proxy.h"
#include "common/tls/generate.h"
#include "common/tls/load.h"
#include "common/tls/store.h"

static bool is_root_ca(X509 *cert) {
    return X509_check_ca(cert) != 0 && X509_self_signed(cert, 1) == 1;
}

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
    int rv = NL_ENOTFOUND;
    X509 *cert;
    while (rv != NL_OK && (cert = PEM_read_X509(file, NULL, NULL, NULL)) != NULL) {
        rv = is_root_ca(cert) && hash_certificate(cert, ret) ? NL_OK : rv;
        X509_free(cert);
    }
    fclose(file);
    ERR_clear_error();
    return rv;
}

// ---- from a node -------------------------------------------------------------

static char *to_pem(X509 *cert) {
    BIO *out = BIO_new(BIO_s_mem());
    if (out != NULL) {
        PEM_write_bio_X509(out, cert);
    }
    return nl_tls_take_text(out);
}

static X509 *find_root_by_hash(const STACK_OF(X509) * chain, const uint8_t sha256[NL_SHA256_LEN]) {
    uint8_t found[NL_SHA256_LEN];
    for (int i = 0; i < sk_X509_num(chain); i++) {
        X509 *cert = sk_X509_value(chain, i);
        if (is_root_ca(cert) && hash_certificate(cert, found) &&
            memcmp(found, sha256, sizeof found) == 0) {
            return cert;
        }
    }
    return NULL;
}

// Returns whether `cert` chains to `root`. The TLS handshake has already proved that the node holds
// the key of `cert`.
static bool chains_to_root(X509 *root, X509 *cert, STACK_OF(X509) * chain) {
    X509_STORE *store = X509_STORE_new();
    X509_STORE_CTX *ctx = X509_STORE_CTX_new();
    bool ok = store != NULL && ctx != NULL && X509_STORE_add_cert(store, root) == 1 &&
              X509_STORE_CTX_init(ctx, store, cert, chain) == 1 &&
              X509_STORE_CTX_set_default(ctx, "ssl_server") == 1 && X509_verify_cert(ctx) == 1;
    X509_STORE_CTX_free(ctx);
    X509_STORE_free(store);
    return ok;
}

struct wanted {
    const char *address;
    const uint8_t *sha256;
    struct nl_tls_ca_pin *ret;
};

static bool is_valid_for_host(X509 *cert, const char *address) {
    char *host = NULL;
    uint16_t port;
    bool names =
        nl_parse_address(address, &host, &port) == NL_OK &&
        (X509_check_ip_asc(cert, host, 0) == 1 || X509_check_host(cert, host, 0, 0, NULL) == 1);
    free(host);
    return names;
}

static bool extract_pinned_root(const SSL *ssl, void *user, char *text, size_t size) {
    const struct wanted *wanted = user;
    struct nl_tls_ca_pin *ret = wanted->ret;
    STACK_OF(X509) *chain = SSL_get_peer_cert_chain(ssl);
    X509 *cert = SSL_get0_peer_certificate(ssl), *root = find_root_by_hash(chain, wanted->sha256);
    if (root == NULL || !chains_to_root(root, cert, chain)) {
        ret->other_ca = true;
        snprintf(text, size,
                 "is not a node of the cluster that issued the token: its certificate is from "
                 "another CA");
        return false;
    }
    ret->any_node = X509_check_host(cert, NL_TLS_ANY_NODE, 0, 0, NULL) == 1;
    ret->names_host = is_valid_for_host(cert, wanted->address);
    ret->pem = to_pem(root);
    snprintf(text, size, "no memory");
    return ret->pem != NULL;
}

// A callback that processes the certificates that a node presented. On failure, it writes the
// reason to `text`. The error message prints that reason after the node's address.
typedef bool (*take_fn)(const SSL *ssl, void *user, char *text, size_t size);

static bool perform_handshake(int fd, take_fn take, void *user, char *text, size_t size) {
    static const unsigned char h2[] = "\x02h2";
    SSL_CTX *ctx = SSL_CTX_new(TLS_client_method());
    SSL *ssl = ctx != NULL ? SSL_new(ctx) : NULL;
    bool ok = ssl != NULL && SSL_set_fd(ssl, fd) == 1;
    snprintf(text, size, ok ? "doesn't speak TLS" : "no memory");
    if (ok) {
        SSL_set_verify(ssl, SSL_VERIFY_NONE, NULL);  // `take` verifies the chain
        SSL_set_alpn_protos(ssl, h2, sizeof h2 - 1);
        ok = SSL_connect(ssl) == 1 && take(ssl, user, text, size);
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
    int fd = nl_proxy_connect(host, port, timeout_ms, why, sizeof why);
    free(host);
    if (fd < 0) {
        snprintf(text, size, "can't be reached%s%s", why[0] != '\0' ? ": " : "", why);
        return false;
    }
    bool ok = perform_handshake(fd, take, user, text, size);
    close(fd);
    return ok;
}

bool nl_tls_ca_pin_fetch(const char *address, const uint8_t sha256[NL_SHA256_LEN],
                         uint32_t timeout_ms, struct nl_tls_ca_pin *ret, char *text, size_t size) {
    struct wanted wanted = {address, sha256, ret};
    *ret = (struct nl_tls_ca_pin){0};
    return fetch_certificates(address, timeout_ms, extract_pinned_root, &wanted, text, size);
}

// ---- a node's whole chain ------------------------------------------------------

static bool extract_chain_pem(const SSL *ssl, void *user, char *text, size_t size) {
    STACK_OF(X509) *chain = SSL_get_peer_cert_chain(ssl);
    BIO *out = BIO_new(BIO_s_mem());
    for (int i = 0; out != NULL && i < sk_X509_num(chain); i++) {
        PEM_write_bio_X509(out, sk_X509_value(chain, i));
    }
    char **ret = user;
    *ret = nl_tls_take_text(out);
    snprintf(text, size, "presents no certificate");
    return *ret != NULL;
}

char *nl_tls_ca_pin_shown(const char *address, uint32_t timeout_ms, char *text, size_t size) {
    char *shown = NULL;
    (void)fetch_certificates(address, timeout_ms, extract_chain_pem, &shown, text, size);
    return shown;
}
