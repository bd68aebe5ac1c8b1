#include "common/tls/load.h"

#include <arpa/inet.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include "common/tls/cert_cache.h"

// An empty password keeps OpenSSL from prompting on the terminal.
static char no_password[] = "";

// Bypasses the cache, which the certificates of thousands of agents would fill.
X509 *nl_tls_parse_cert(const char *pem) {
    BIO *bio = BIO_new_mem_buf(pem, -1);
    X509 *cert = bio != NULL ? PEM_read_bio_X509(bio, NULL, NULL, no_password) : NULL;
    BIO_free(bio);
    return cert;
}

EVP_PKEY *nl_tls_parse_key(const char *pem) {
    BIO *bio = BIO_new_mem_buf(pem, -1);
    EVP_PKEY *key = bio != NULL ? PEM_read_bio_PrivateKey(bio, NULL, NULL, no_password) : NULL;
    BIO_free(bio);
    return key;
}

bool nl_tls_clients_only(X509 *cert) {
    return X509_get_extended_key_usage(cert) == XKU_SSL_CLIENT;
}

X509 *nl_tls_next_cert(BIO *bio) {
    unsigned char *der = NULL;
    long len = 0;
    if (PEM_bytes_read_bio(&der, &len, NULL, PEM_STRING_X509, bio, NULL, no_password) != 1) {
        return NULL;
    }
    X509 *cert = nl_tls_cert_cache_parse(der, len);
    OPENSSL_free(der);
    return cert;
}

bool nl_tls_read_certs(const char *pem, STACK_OF(X509) * certs) {
    BIO *in = BIO_new_mem_buf(pem, -1);
    bool ok = in != NULL;
    for (X509 *cert; ok && (cert = nl_tls_next_cert(in)) != NULL;) {
        ok = sk_X509_push(certs, cert) > 0;
        if (!ok) {
            X509_free(cert);
        }
    }
    BIO_free(in);
    return ok && sk_X509_num(certs) > 0;
}

char *nl_tls_write_cert(const X509 *cert) {
    BIO *out = BIO_new(BIO_s_mem());
    if (out != NULL && PEM_write_bio_X509(out, cert) != 1) {
        BIO_free(out);
        return NULL;
    }
    return nl_tls_take_text(out);
}

char *nl_tls_write_certs(const STACK_OF(X509) * certs) {
    BIO *out = BIO_new(BIO_s_mem());
    for (int i = 0; out != NULL && i < sk_X509_num(certs); i++) {
        PEM_write_bio_X509(out, sk_X509_value(certs, i));
    }
    return nl_tls_take_text(out);
}

bool nl_tls_has_cert(const STACK_OF(X509) * certs, const X509 *cert) {
    for (int i = 0; i < sk_X509_num(certs); i++) {
        if (X509_cmp(sk_X509_value(certs, i), cert) == 0) {
            return true;
        }
    }
    return false;
}

bool nl_tls_is_root_ca(X509 *cert) {
    return X509_check_ca(cert) != 0 && X509_self_signed(cert, 1) == 1;
}

bool nl_tls_is_ip_address(const char *host) {
    struct in6_addr ignored;
    return inet_pton(AF_INET, host, &ignored) == 1 || inet_pton(AF_INET6, host, &ignored) == 1;
}

char *nl_tls_take_text(BIO *written) {
    char *data = NULL;
    long len = written != NULL ? BIO_get_mem_data(written, &data) : 0;
    char *text = len > 0 ? malloc((size_t)len + 1) : NULL;
    if (text != NULL) {
        memcpy(text, data, (size_t)len);  // the data is not NUL-terminated
        text[len] = '\0';
    }
    BIO_free(written);  // also wipes the BIO's memory
    return text;
}

// Loads a PEM chain into the context. The first certificate is our own, and the others lead to the
// CA.
static bool load_cert_chain(SSL_CTX *ssl, BIO *bio) {
    X509 *cert = nl_tls_next_cert(bio);
    bool ok = cert != NULL && SSL_CTX_use_certificate(ssl, cert) == 1;
    X509_free(cert);
    while (ok && (cert = nl_tls_next_cert(bio)) != NULL) {
        ok = SSL_CTX_add0_chain_cert(ssl, cert) == 1;
        if (!ok) {
            X509_free(cert);
        }
    }
    return ok;
}

static bool load_private_key(SSL_CTX *ssl, BIO *bio) {
    EVP_PKEY *key = PEM_read_bio_PrivateKey(bio, NULL, NULL, no_password);
    bool ok = key != NULL && SSL_CTX_use_PrivateKey(ssl, key) == 1;
    EVP_PKEY_free(key);
    return ok && SSL_CTX_check_private_key(ssl) == 1;
}

static bool load_trusted_cas(SSL_CTX *ssl, BIO *bio) {
    X509_STORE *store = SSL_CTX_get_cert_store(ssl);
    unsigned n = 0;
    for (X509 *cert; (cert = nl_tls_next_cert(bio)) != NULL; n++) {
        bool ok = X509_STORE_add_cert(store, cert) == 1;
        X509_free(cert);
        if (!ok) {
            return false;
        }
    }
    return n > 0;
}

static bool load_pem_with(SSL_CTX *ssl, const char *pem, bool (*how)(SSL_CTX *ssl, BIO *bio)) {
    BIO *bio = BIO_new_mem_buf(pem, -1);
    bool ok = bio != NULL && how(ssl, bio);
    BIO_free(bio);
    return ok;
}

bool nl_tls_load(SSL_CTX *ssl, struct nl_tls_pem pem, enum nl_tls_file *ret_bad) {
    *ret_bad = NL_TLS_CA;
    if (pem.ca != NULL && !load_pem_with(ssl, pem.ca, load_trusted_cas)) {
        return false;
    }
    *ret_bad = NL_TLS_CERT;
    if (pem.cert != NULL && !load_pem_with(ssl, pem.cert, load_cert_chain)) {
        return false;
    }
    *ret_bad = NL_TLS_KEY;
    return pem.key == NULL || load_pem_with(ssl, pem.key, load_private_key);
}

// ---- client certificates -----------------------------------------------------

static bool verify_client_chain(X509_STORE *store, STACK_OF(X509) * chain) {
    X509_STORE_CTX *ctx = X509_STORE_CTX_new();
    bool ok = ctx != NULL && X509_STORE_CTX_init(ctx, store, sk_X509_value(chain, 0), chain) == 1 &&
              X509_STORE_CTX_set_default(ctx, "ssl_client") == 1 && X509_verify_cert(ctx) == 1;
    X509_STORE_CTX_free(ctx);
    return ok;
}

bool nl_tls_client_ok(const char *ca, const struct nl_tls_der *certs, size_t n) {
    SSL_CTX *ssl = SSL_CTX_new(TLS_method());
    STACK_OF(X509) *chain = sk_X509_new_null();
    enum nl_tls_file bad;
    bool ok = ssl != NULL && chain != NULL && n > 0 &&
              nl_tls_load(ssl, (struct nl_tls_pem){.ca = ca}, &bad);
    for (size_t i = 0; ok && i < n; i++) {
        const unsigned char *at = certs[i].data;
        X509 *cert = d2i_X509(NULL, &at, (long)certs[i].len);
        ok = cert != NULL && sk_X509_push(chain, cert) > 0;
        if (!ok) {
            X509_free(cert);
        }
    }
    ok = ok && verify_client_chain(SSL_CTX_get_cert_store(ssl), chain);
    sk_X509_pop_free(chain, X509_free);
    SSL_CTX_free(ssl);
    ERR_clear_error();
    return ok;
}
