// The certificate of a node's CA, for who has only its SHA-256: nodes show it behind their own.
#ifndef NODELINK_COMMON_TLS_CA_PIN_H
#define NODELINK_COMMON_TLS_CA_PIN_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/base/crypto.h"

// Of the CA's certificate in a file of certificates (PEM) that a node shows. NL_ENOTFOUND: it isn't
// in there; others: the file can't be read. Any thread, a blocking read of a small file.
int nl_tls_ca_pin_sha256(const char *cert_file, uint8_t ret[NL_SHA256_LEN]);

struct nl_tls_ca_pin {
    char *pem;      // owned
    bool any_node;  // the node's certificate is for NL_TLS_ANY_NODE, too
};
// From the node at `address`, HOST:PORT. Its own certificate is checked against the root. Blocks
// for timeout_ms at most, beside the look-up of a name. False: text says why, as the end of
// "ADDRESS
// ...". SIGPIPE must be ignored.
bool nl_tls_ca_pin_fetch(const char *address, const uint8_t sha256[NL_SHA256_LEN],
                         uint32_t timeout_ms, struct nl_tls_ca_pin *ret, char *text, size_t size);
// All certificates that it shows, its own first, PEM, owned; nothing of them is checked. NULL: text
// says why, as above.
char *nl_tls_ca_pin_shown(const char *address, uint32_t timeout_ms, char *text, size_t size);

#endif
