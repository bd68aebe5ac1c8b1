// CA rotation. Nodes send the new CA in their chain, cross-signed by the previous one, so only the
// holder of a trusted CA's key can introduce another CA. Any thread.
#ifndef NODELINK_COMMON_TLS_CROSS_SIGN_H
#define NODELINK_COMMON_TLS_CROSS_SIGN_H

// Returns the CAs to trust (PEM, owned), given the currently trusted CAs `mine` and a node's chain
// `shown` (see nl_tls_ca_pin_shown). Older CAs that the chain omits are dropped. Returns NULL if
// `mine` should stay unchanged.
char *nl_tls_cross_sign_next(const char *mine, const char *shown);
// Returns whether every CA in `next` is either in `mine`, or is cross-signed by a CA in `mine`
// through a certificate in `shown`.
bool nl_tls_cross_sign_allows(const char *mine, const char *shown, const char *next);
// Whether `cert` was issued by a CA in `mine`, but not by the newest CA in `next`.
bool nl_tls_cross_sign_outdates(const char *mine, const char *next, const char *cert);
// Returns the CAs in `mine` whose key is also in `other` (PEM, owned), or NULL if there is none.
char *nl_tls_common_cas(const char *mine, const char *other);

#endif
