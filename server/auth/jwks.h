// Authenticates the tokens of an identity provider (JWT). Keeps the provider's keys (JWKS) up to
// date from a file or a URL, and caches recently verified tokens.
//
// Loop thread. The settings are read on every call, because a reload may change them.
#ifndef NODELINK_SERVER_AUTH_JWKS_H
#define NODELINK_SERVER_AUTH_JWKS_H

#include <stdbool.h>
#include <stdint.h>

#include "server/auth/jwt.h"
#include "server/base/settings.h"

struct nl_jwks;

struct nl_jwks *nl_jwks_new(void);         // NULL: no memory
void nl_jwks_free(struct nl_jwks *login);  // NULL is allowed
// Call once a second to refresh the keys. True: they have changed since the previous call.
bool nl_jwks_refresh(struct nl_jwks *login, const struct nl_settings *settings);
// Returns NULL if the token is valid now, otherwise the reason.
const char *nl_jwks_check(struct nl_jwks *login, const struct nl_settings *settings,
                          const char *token, uint64_t now_ms, struct nl_jwt *ret);
// Like nl_jwks_check, for an ID token that was issued to jwt-client-id, which must be set.
const char *nl_jwks_check_id_token(struct nl_jwks *login, const struct nl_settings *settings,
                                   const char *token, uint64_t now_ms, struct nl_jwt *ret);
// Returns whether `why` describes a problem of this node and not of the token, so that another node
// or a retry may succeed.
bool nl_jwks_cannot_tell(const char *why);
// Returns when the next cached token expires, or UINT64_MAX if none will.
uint64_t nl_jwks_next_expiry_ms(const struct nl_jwks *login, uint64_t now_ms);

#endif
