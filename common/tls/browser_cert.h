// Checks of a certificate that is meant for browsers. Its issuer is not checked, because only the
// browsers know which CAs they trust. Any thread.
#ifndef NODELINK_COMMON_TLS_BROWSER_CERT_H
#define NODELINK_COMMON_TLS_BROWSER_CERT_H

#include <openssl/x509.h>
#include <stdint.h>

// Returns why no browser would accept the certificate, worded to follow the file's name, or NULL.
const char *nl_tls_browser_cert_problem(X509 *cert);
// Returns whether the certificate is valid for a DNS name or an IP address, by the rules of
// browsers. An IPv6 address may be in brackets.
bool nl_tls_browser_cert_covers(X509 *cert, const char *host);
// Reads the files and gets the validity period in wall clock seconds. Returns false, and changes
// nothing, if a node would not load them.
bool nl_tls_browser_cert_times(const char *cert_file, const char *key_file, uint64_t *ret_from_s,
                               uint64_t *ret_until_s);

#endif
