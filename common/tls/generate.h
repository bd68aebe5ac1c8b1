// Generates a private CA and the certificates that it signs. Keys are EC P-256. Any thread.
#ifndef NODELINK_COMMON_TLS_GENERATE_H
#define NODELINK_COMMON_TLS_GENERATE_H

#include <stddef.h>
#include <stdint.h>

// A name in every node's certificate. A client that verifies this name can connect to any node.
#define NL_TLS_ANY_NODE "nodelink"
#define NL_TLS_NAME_MAX 64  // bytes (RFC 5280, ub-common-name)
#define NL_TLS_DAYS_MAX 36500

// A certificate and its private key, as owned PEM texts.
struct nl_tls_pair {
    char *cert, *key;
};
void nl_tls_pair_free(struct nl_tls_pair *pair);  // wipes the key

struct nl_tls_request;  // csr.h

struct nl_tls_order {
    const char *name;          // the subject's common name
    const char *const *hosts;  // DNS names and IP addresses
    size_t n_hosts;
    const char *uri;  // an alternative name of the subject; or NULL
    bool is_ca;
    bool clients_only;  // the certificate, and any that it signs, is not valid for servers
    uint32_t days;
    uint64_t now_s;  // wall clock time from which `days` count; 0: this host's clock
    const struct nl_tls_request *request;  // supplies the public key; NULL: generate a key
    const char *replaces;                  // the PEM certificates of the previous CA; or NULL
};
// Generates a certificate signed by `ca`, or a self-signed one if `ca` is NULL. The CA's chain
// follows the certificate. Only a server's chain includes the root CA, because joining hosts obtain
// the root from a server (ca_pin.h). ret->key is not set if the order has a signing request.
//
// The certificate of a CA or a server is backdated (sign.h). That of a client is not, because only
// nodes verify it, and agents derive their renewal time from its dates.
//
// Returns NL_EINVAL with a message if a name, a host, the request or the CA is invalid, NL_EPERM
// with a message if the CA may not sign another CA, or NL_ENOMEM.
int nl_tls_generate(const struct nl_tls_order *order, const struct nl_tls_pair *ca,
                    struct nl_tls_pair *ret, char *error_text, size_t error_size);

#endif
