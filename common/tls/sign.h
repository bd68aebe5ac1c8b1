// Signing helpers shared by generate.c and renew.c. Any thread.
#ifndef NODELINK_COMMON_TLS_SIGN_H
#define NODELINK_COMMON_TLS_SIGN_H

#include <openssl/x509.h>
#include <stdbool.h>
#include <stddef.h>

#include "common/tls/generate.h"

enum { NL_TLS_CLOCKS_DIFFER_S = 3600 };  // certificates are backdated for slow clocks

struct nl_tls_signer {
    X509 *cert;  // both owned
    EVP_PKEY *key;
};
// Parses a CA's certificate and key. Returns NL_EINVAL with a message if the CA is unusable or has
// expired. Close *ret even after an error.
int nl_tls_signer_open(const struct nl_tls_pair *ca, struct nl_tls_signer *ret, char *text,
                       size_t size);
void nl_tls_signer_close(struct nl_tls_signer *signer);
// Sets a random serial number and signs the certificate.
bool nl_tls_sign(X509 *cert, EVP_PKEY *key);
bool nl_tls_add_extension(X509 *cert, X509 *issuer, int nid, const char *value);
// Writes the CA's certificate chain. This includes the cross-signed certificates from earlier CAs,
// which are stored in the CA's key file (renew.h). Self-signed certificates come last, because a
// verifier stops at the first match and may not know that root.
bool nl_tls_write_chain(BIO *out, const struct nl_tls_pair *ca, bool with_roots);

#endif
