// Keeps parsed certificates. OpenSSL 3.0 needs about half a millisecond to parse one, and a node
// reads the same files of up to hundreds of certificates many times. Any thread.
#ifndef NODELINK_COMMON_TLS_CERT_CACHE_H
#define NODELINK_COMMON_TLS_CERT_CACHE_H

#include <openssl/x509.h>

// Until this call, nothing is kept.
void nl_tls_cert_cache_enable(void);
// Also frees the kept certificates.
void nl_tls_cert_cache_disable(void);
// Returns a reference to the parsed certificate, or NULL if it is malformed. Other threads may
// share the certificate, so the caller must not modify it.
X509 *nl_tls_cert_cache_parse(const unsigned char *der, long len);

#endif
