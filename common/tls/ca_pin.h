// Verifies a cluster at the first contact. The caller knows the SHA-256 of the cluster's CA
// certificate, which nodes send in their TLS chain. A proxy may have a public certificate instead.
#ifndef NODELINK_COMMON_TLS_CA_PIN_H
#define NODELINK_COMMON_TLS_CA_PIN_H

#include <stddef.h>
#include <stdint.h>

#include "common/base/crypto.h"

// Hashes the CA certificate in a node's PEM chain file. NL_ENOTFOUND: the file has none; other
// errors: it cannot be read. Any thread; blocks to read a small file.
int nl_tls_ca_pin_sha256(const char *cert_file, uint8_t ret[NL_SHA256_LEN]);

enum { NL_TLS_HOST_SIZE = 256 };

struct nl_tls_ca_pin_query {
    const char *address;     // HOST:PORT to contact
    char *const *addresses;  // all addresses that the user gave, including `address`
    size_t n_addresses;
    const uint8_t *sha256;  // of the cluster's CA certificate; NULL: unknown
    bool allows_public;     // also accept a certificate for HOST from a CA that this host trusts
    uint32_t timeout_ms;
};

struct nl_tls_ca_pin {
    // After a success, exactly one of these is set.
    char *pem;                   // the cluster's CA; owned
    const char *system_ca_file;  // the CAs that verify the public certificate
    // HOST. With system_ca_file, every later connection must verify this name, because others can
    // obtain public certificates for other names.
    char host[NL_TLS_HOST_SIZE];
    bool any_node;    // the certificate is also valid for NL_TLS_ANY_NODE
    bool names_host;  // the certificate is valid for HOST
    // HOST is a DNS name, and the certificate is valid for all addresses. Later connections must
    // not replace the name with NL_TLS_ANY_NODE, because a proxy may route by it (SNI).
    bool keeps_name;
    bool other_ca;   // after a failure: the peer answered, but its certificate is not trusted
    bool bad_dates;  // with `other_ca`: it has expired or is not valid yet, by this host's clock
};
// Verifies the certificate of the peer at query->address. Sends nothing but a TLS handshake. Blocks
// for at most the timeout, plus name resolution. On failure, returns false and writes a reason to
// `text`, for the caller to print after the address. SIGPIPE must be ignored.
bool nl_tls_ca_pin_fetch(const struct nl_tls_ca_pin_query *query, struct nl_tls_ca_pin *ret,
                         char *text, size_t size);
// Returns the node's unverified certificate chain as PEM, starting with its own certificate. The
// caller frees it. On failure, returns NULL and fills in `text` like nl_tls_ca_pin_fetch.
char *nl_tls_ca_pin_shown(const char *address, uint32_t timeout_ms, char *text, size_t size);

#endif
