// Signing helpers shared by generate.c and renew.c. Any thread.
#ifndef NODELINK_COMMON_TLS_SIGN_H
#define NODELINK_COMMON_TLS_SIGN_H

#include <openssl/x509.h>
#include <stddef.h>
#include <stdint.h>

#include "common/tls/generate.h"

enum { NL_TLS_CLOCKS_DIFFER_S = 3600 };  // a certificate starts this long before it is issued

struct nl_tls_signer {
    X509 *cert;  // both owned
    EVP_PKEY *key;
};
// Parses a CA's certificate and key. Returns NL_EINVAL with a message if the CA is unusable or has
// expired. Close *ret even after an error.
int nl_tls_signer_open(const struct nl_tls_pair *ca, struct nl_tls_signer *ret, char *text,
                       size_t size);
void nl_tls_signer_close(struct nl_tls_signer *signer);
// A host can boot with a clock that is decades behind. Certificates that hosts verify are therefore
// valid from `valid_from_s`, which is normally 0 (1970). The real start orders certificates and
// gives their age. It is stored in the extension privateKeyUsagePeriod (RFC 3280, 4.2.1.4).
//
// Do not move notBefore back by a fixed number of years instead. Apple's systems reject a server
// certificate that is valid for over 825 days, unless its notBefore is earlier than July 2019.
bool nl_tls_backdate(X509 *cert, uint64_t start_s, uint64_t valid_from_s);
// Returns the real start of a backdated certificate, and the notBefore of any other.
uint64_t nl_tls_start_s(const X509 *cert);
// Returns seconds since 1970, or 0 for an earlier or invalid time.
uint64_t nl_tls_unix_seconds(const ASN1_TIME *time);
// Sets a random serial number and signs the certificate.
bool nl_tls_sign(X509 *cert, EVP_PKEY *key);
bool nl_tls_add_extension(X509 *cert, X509 *issuer, int nid, const char *value);
// Writes the CA's certificate chain. This includes the cross-signed certificates from earlier CAs,
// which are stored in the CA's key file (renew.h). Self-signed certificates come last, because a
// verifier stops at the first match and may not know that root.
bool nl_tls_write_chain(BIO *out, const struct nl_tls_pair *ca, bool with_roots);

#endif
