// Loads PEM certificates, keys and CAs into OpenSSL. Any thread.
#ifndef NODELINK_COMMON_TLS_LOAD_H
#define NODELINK_COMMON_TLS_LOAD_H

#include <openssl/ssl.h>
#include <stddef.h>

#include "common/tls/tls_files.h"

// These return the first certificate or key in the PEM text (owned), or NULL if there is none or it
// is encrypted.
X509 *nl_tls_parse_cert(const char *pem);
EVP_PKEY *nl_tls_parse_key(const char *pem);
// These two return references to certificates that must not be modified (cert_cache.h).
X509 *nl_tls_next_cert(BIO *pem);                                 // NULL at the end
bool nl_tls_read_certs(const char *pem, STACK_OF(X509) * certs);  // false if it finds none
// These two return PEM text, as nl_tls_take_text does.
char *nl_tls_write_cert(const X509 *cert);
char *nl_tls_write_certs(const STACK_OF(X509) * certs);
bool nl_tls_has_cert(const STACK_OF(X509) * certs, const X509 *cert);
bool nl_tls_is_root_ca(X509 *cert);
bool nl_tls_is_ip_address(const char *host);
// Frees a memory BIO and returns its contents, which the caller owns. Returns NULL if the BIO is
// empty or memory runs out.
char *nl_tls_take_text(BIO *written);
// Returns whether the certificate's extended key usage allows only client authentication. For a CA,
// this limit also applies to everything that it signs.
bool nl_tls_clients_only(X509 *cert);
// Loads the members of `pem` that are not NULL into the context. On failure, *ret_bad is the file
// that OpenSSL rejected, and OpenSSL's error queue has the reason.
bool nl_tls_load(SSL_CTX *ssl, struct nl_tls_pem pem, enum nl_tls_file *ret_bad);

#endif
