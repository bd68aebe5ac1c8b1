#include "common/rpc/interpose/tls_hooks.h"

#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <pthread.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/socket.h>

#include "common/rpc/interpose/bio_pair.h"
#include "common/tls/cert_cache.h"

enum {
    PRIORITY_EXTENSION = 0xff6e,  // extension types that start with 255 are for private use
    // This much of a ClientHello is enough, because OpenSSL writes custom extensions before its
    // own.
    PEEK_BYTES = 1024,
};

static atomic_bool asks_priority;

// Returns true if the TLS connection belongs to gRPC, the only code in this process that connects
// OpenSSL to the network through a BIO pair.
static bool is_grpc_connection(const SSL *ssl) {
    return nl_bio_is_pair(SSL_get_rbio(ssl));
}

// NOLINTNEXTLINE(readability-non-const-parameter): OpenSSL defines the signature
static int on_client_hello(SSL *ssl, int *alert, void *user) {
    (void)alert;
    (void)user;
    if (is_grpc_connection(ssl)) {
        SSL_set_mode(ssl, SSL_MODE_RELEASE_BUFFERS);
        SSL_set_num_tickets(ssl, 0);
    }
    return SSL_CLIENT_HELLO_SUCCESS;
}

// NOLINTNEXTLINE(readability-non-const-parameter): OpenSSL defines the signature
static int add_priority_extension(SSL *ssl, unsigned type, const unsigned char **out, size_t *len,
                                  int *alert, void *user) {
    (void)type;
    (void)alert;
    (void)user;
    *out = (const unsigned char *)NL_TLS_PRIORITY_TEXT;
    *len = strlen(NL_TLS_PRIORITY_TEXT);
    return is_grpc_connection(ssl);
}

static void on_new_context(void *context, void *value, CRYPTO_EX_DATA *data, int index, long number,
                           void *user) {
    (void)value;
    (void)data;
    (void)index;
    (void)number;
    (void)user;
    SSL_CTX_set_client_hello_cb(context, on_client_hello, NULL);
    if (atomic_load(&asks_priority)) {
        SSL_CTX_add_client_custom_ext(context, PRIORITY_EXTENSION, add_priority_extension, NULL,
                                      NULL, NULL, NULL);
    }
}

static void install_context_hook(void) {
    SSL_CTX_get_ex_new_index(0, NULL, on_new_context, NULL, NULL);
}

void nl_tls_hooks_install(void) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, install_context_hook);
}

void nl_tls_hooks_ask_priority(void) {
    atomic_store(&asks_priority, true);
}

bool nl_tls_hooks_asks_priority(int fd) {
    char hello[PEEK_BYTES];
    ssize_t n = recv(fd, hello, sizeof hello, MSG_PEEK | MSG_DONTWAIT);
    return n > 0 &&
           memmem(hello, (size_t)n, NL_TLS_PRIORITY_TEXT, strlen(NL_TLS_PRIORITY_TEXT)) != NULL;
}

// Overrides OpenSSL's function, with which gRPC parses all trusted CAs for every new channel.
// NOLINTNEXTLINE(readability-inconsistent-declaration-parameter-name): a macro declares it
X509 *PEM_read_bio_X509_AUX(BIO *in, X509 **reused, pem_password_cb *get_password, void *user) {
    unsigned char *der = NULL;
    char *label = NULL;
    long len = 0;
    if (PEM_bytes_read_bio(&der, &len, &label, PEM_STRING_X509_TRUSTED, in, get_password, user) !=
        1) {
        return NULL;
    }
    const unsigned char *at = der;
    X509 *cert = NULL;
    if (reused == NULL && strcmp(label, PEM_STRING_X509) == 0) {
        cert = nl_tls_cert_cache_parse(der, len);
    }
    // Trust settings may follow the certificate, and the cache does not keep them.
    if (cert == NULL || i2d_X509(cert, NULL) != len) {
        X509_free(cert);
        cert = d2i_X509_AUX(reused, &at, len);
    }
    OPENSSL_free(label);
    OPENSSL_free(der);
    return cert;
}
