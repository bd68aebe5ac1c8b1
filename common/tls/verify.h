// Verifies a certificate the way that a peer does in a TLS handshake: the chain, its path lengths
// and name constraints, the usages, the strength of keys and signatures, the host names and the
// dates. Any thread.
#ifndef NODELINK_COMMON_TLS_VERIFY_H
#define NODELINK_COMMON_TLS_VERIFY_H

#include <stddef.h>

enum nl_tls_usage {
    NL_TLS_AS_SERVER = 1,
    NL_TLS_AS_CLIENT = 2,
    NL_TLS_AS_NODE = NL_TLS_AS_SERVER | NL_TLS_AS_CLIENT,  // nodes connect to each other
};

struct nl_tls_peer {
    const char *ca;            // the CAs that the peer trusts, as PEM
    const char *ca_name;       // how messages refer to `ca`
    unsigned usages;           // nl_tls_usage flags; 0: any usage
    const char *const *hosts;  // the names and addresses that the certificate must contain
    size_t n_hosts;
    bool root_unknown;  // `ca` may end with an intermediate CA, whose root the real peer has
};

enum nl_tls_result {
    NL_TLS_ACCEPTED,
    NL_TLS_BAD_DATES,  // the only fault is that a certificate has expired or is not valid yet
    NL_TLS_REJECTED,
};

// `cert` is a certificate or a renewal series (renew.h), followed by its chain, as PEM. Unless the
// peer accepts it, `text` gives the reason, worded to follow the name of the certificate.
enum nl_tls_result nl_tls_verify(const char *cert, const struct nl_tls_peer *peer, char *text,
                                 size_t size);

#endif
