// Loads PEM certificates, keys and CAs into OpenSSL. Any thread.
#ifndef NODELINK_COMMON_TLS_LOAD_H
#define NODELINK_COMMON_TLS_LOAD_H

#include <openssl/ssl.h>
#include <stdbool.h>
#include <stddef.h>

#include "common/tls/tls_files.h"

// Return the first one in the text (owned). NULL: there is none, or it is encrypted.
X509 *nl_tls_parse_cert(const char *pem);
EVP_PKEY *nl_tls_parse_key(const char *pem);
X509 *nl_tls_next_cert(BIO *pem);                                 // reads the next one; owned
bool nl_tls_read_certs(const char *pem, STACK_OF(X509) * certs);  // false: there is none
// Frees a memory BIO and returns its contents (owned). NULL: it is empty, or no memory.
char *nl_tls_take_text(BIO *written);
// Whether its extended key usage allows only clients, which also applies to anything it signs.
bool nl_tls_clients_only(X509 *cert);
// Skips the NULL members of `pem`. False: *ret_bad is the file that OpenSSL rejected, and OpenSSL's
// error queue has the reason.
bool nl_tls_load(SSL_CTX *ssl, struct nl_tls_pem pem, enum nl_tls_file *ret_bad);
// Whether a peer that trusts pem.ca would reject pem.cert now. If so, `text` gives the reason,
// worded to follow the file's name. `ca` is the user's name for pem.ca.
bool nl_tls_doubt(struct nl_tls_pem pem, const char *ca, char *text, size_t size);

#endif
