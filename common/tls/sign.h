// What making certificates (tls_make.c) and making them anew (tls_again.c) share. Any thread.
#ifndef NODELINK_COMMON_TLS_SIGN_H
#define NODELINK_COMMON_TLS_SIGN_H

#include <openssl/x509.h>
#include <stdbool.h>
#include <stddef.h>

#include "common/tls/generate.h"

enum { NL_TLS_CLOCKS_DIFFER_S = 3600 };  // a host whose clock is behind takes it, too

struct nl_tls_signer {
    X509 *cert;  // both owned
    EVP_PKEY *key;
};
// NL_EINVAL with a sentence: `ca` can't sign, or not any more. To be closed in every case.
int nl_tls_signer_open(const struct nl_tls_pair *ca, struct nl_tls_signer *ret, char *text,
                       size_t size);
void nl_tls_signer_close(struct nl_tls_signer *signer);
// Gives it a serial number and signs it.
bool nl_tls_sign(X509 *cert, EVP_PKEY *key);
bool nl_tls_add_extension(X509 *cert, X509 *issuer, int nid, const char *value);
// Writes the certificates of a CA behind what it has signed, also those in the file of its key: by
// them the CAs before it vouch for it (tls_again.h). What another one has signed comes first:
// readers stop at the first that fits, and may not know the root.
bool nl_tls_write_chain(BIO *out, const struct nl_tls_pair *ca, bool with_roots);

#endif
