// Obtains the cluster's CA certificate, given its SHA-256. Nodes send it in their TLS chain.
#ifndef NODELINK_COMMON_TLS_CA_PIN_H
#define NODELINK_COMMON_TLS_CA_PIN_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/base/crypto.h"

// Hashes the CA certificate in a node's PEM chain file. NL_ENOTFOUND: the file has none; other
// errors: it cannot be read. Any thread; blocks to read a small file.
int nl_tls_ca_pin_sha256(const char *cert_file, uint8_t ret[NL_SHA256_LEN]);

struct nl_tls_ca_pin {
    char *pem;        // owned
    bool any_node;    // the node's certificate is also valid for NL_TLS_ANY_NODE
    bool names_host;  // the node's certificate is valid for the host in the address
    bool other_ca;    // after a failure: the node answered, but with another CA
};
// Fetches the CA from the node at `address` (HOST:PORT) and verifies the node's certificate against
// it. Blocks for at most `timeout_ms`, plus name resolution. On failure, returns false and writes a
// reason to `text`, for the caller to print after the address. SIGPIPE must be ignored.
bool nl_tls_ca_pin_fetch(const char *address, const uint8_t sha256[NL_SHA256_LEN],
                         uint32_t timeout_ms, struct nl_tls_ca_pin *ret, char *text, size_t size);
// Returns the node's unverified certificate chain as PEM, starting with its own certificate. The
// caller frees it. On failure, returns NULL and fills in `text` like nl_tls_ca_pin_fetch.
char *nl_tls_ca_pin_shown(const char *address, uint32_t timeout_ms, char *text, size_t size);

#endif
