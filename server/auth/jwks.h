// Authenticates the tokens (JWT) of the identity provider and of jwt-other-issuers. Keeps each
// issuer's keys (JWKS) up to date from a file or a URL, and caches recently verified tokens.
//
// Loop thread. The settings are read on every call, because a reload may change them. A changed
// jwt-other-issuers takes effect at the next nl_jwks_refresh.
#ifndef NODELINK_SERVER_AUTH_JWKS_H
#define NODELINK_SERVER_AUTH_JWKS_H

#include <stdint.h>

#include "common/net/issuer_entry.h"
#include "server/auth/jwt.h"
#include "server/base/settings.h"

struct nl_jwks;

struct nl_jwks *nl_jwks_new(void);        // NULL: no memory
void nl_jwks_free(struct nl_jwks *jwks);  // NULL is allowed
// Call once a second to refresh the keys. True: they have changed since the previous call.
bool nl_jwks_refresh(struct nl_jwks *jwks, const struct nl_settings *settings);
// Reads the keys of jwt-issuer again, without a rate limit. Call it until it returns true, which it
// does when an attempt that started after `since_ms` (monotonic) has ended.
bool nl_jwks_await_fresh_keys(struct nl_jwks *jwks, const struct nl_settings *settings,
                              uint64_t since_ms);

// Returns the entry of jwt-other-issuers that the unverified token names, or NULL. It is valid
// until the next refresh. *ret_foreign: there are other issuers, but the token names neither one of
// them nor jwt-issuer.
const struct nl_issuer_entry *nl_jwks_other_issuer(const struct nl_jwks *jwks,
                                                   const struct nl_settings *settings,
                                                   const char *token, bool *ret_foreign);
// Returns whether the user's name starts with one of jwt-other-issuers.
bool nl_jwks_trusts_issuer_of(const struct nl_jwks *jwks, const char *user);

// Returns NULL if the token is valid now, otherwise the reason. *ret_issuer is the configured name
// of its issuer, and is valid until the next refresh.
const char *nl_jwks_check(struct nl_jwks *jwks, const struct nl_settings *settings,
                          const char *token, uint64_t now_ms, struct nl_jwt *ret,
                          const char **ret_issuer);
// Like nl_jwks_check, for an ID token that jwt-issuer has issued to this client.
const char *nl_jwks_check_id_token(struct nl_jwks *jwks, const struct nl_settings *settings,
                                   const char *client_id, const char *token, uint64_t now_ms,
                                   struct nl_jwt *ret);
// Returns whether `why` describes a problem of this node and not of the token, so that another node
// or a retry may succeed.
bool nl_jwks_cannot_tell(const char *why);
// Returns when the next cached token expires, or UINT64_MAX if none will.
uint64_t nl_jwks_next_expiry_ms(const struct nl_jwks *jwks, uint64_t now_ms);

#endif
