// Certificate, key and authorities from PEM into OpenSSL. Any thread.
#ifndef NODELINK_COMMON_TLS_LOAD_H
#define NODELINK_COMMON_TLS_LOAD_H

#include <openssl/ssl.h>
#include <stdbool.h>
#include <stddef.h>

#include "common/tls/tls_files.h"

// The first one in a PEM text; owned. NULL: there is none, or it has a password.
X509 *nl_tls_parse_cert(const char *pem);
EVP_PKEY *nl_tls_parse_key(const char *pem);
X509 *nl_tls_next_cert(BIO *pem);                                 // one after the other; owned
bool nl_tls_read_certs(const char *pem, STACK_OF(X509) * certs);  // false: there is none
// What was written to a BIO in memory, which is freed; owned. NULL: nothing was, or no memory.
char *nl_tls_take_text(BIO *written);
// Its extended key usage names clients alone: neither it nor what it signs passes as a server's.
bool nl_tls_clients_only(X509 *cert);
// What is NULL in pem is left out. False: *ret_bad is what OpenSSL does not take, its error queue
// says why.
bool nl_tls_load(SSL_CTX *ssl, struct nl_tls_pem pem, enum nl_tls_file *ret_bad);
// Would one who trusts pem.ca refuse pem.cert now? Then why, as the end of "FILE ...". ca: what the
// reader calls the former.
bool nl_tls_doubt(struct nl_tls_pem pem, const char *ca, char *text, size_t size);

#endif
