// The parts of an OAuth request that the client and the nodes share: PKCE (RFC 7636) and forms.
// Any thread.
#ifndef NODELINK_COMMON_NET_OAUTH_H
#define NODELINK_COMMON_NET_OAUTH_H

enum { NL_OIDC_RANDOM_SIZE = 44 };

void nl_oidc_random(char ret[NL_OIDC_RANDOM_SIZE]);  // 256 bits in base64url
void nl_oidc_challenge(const char *verifier, char ret[NL_OIDC_RANDOM_SIZE]);
// Builds a form body from `fields`, which holds names and values and ends with NULL. A field whose
// value is NULL or "" is omitted. The caller frees the result, which is NULL if out of memory.
char *nl_oidc_form(const char *const *fields);
// Returns the address of the issuer's discovery document, which the caller frees, or NULL if out of
// memory.
char *nl_oidc_discovery_url(const char *issuer);

#endif
