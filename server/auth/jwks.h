// Who comes with a token of an identity provider (JWT): keys from a file or a URL, kept
// fresh, and what was checked a moment ago.
//
// Loop thread. Settings are looked at anew each time: a reload may change them.
#ifndef NODELINK_SERVER_AUTH_JWKS_H
#define NODELINK_SERVER_AUTH_JWKS_H

#include <stdbool.h>
#include <stdint.h>

#include "server/auth/jwt.h"
#include "server/base/settings.h"

struct nl_jwks;

struct nl_jwks *nl_jwks_new(void);         // NULL: no memory
void nl_jwks_free(struct nl_jwks *login);  // NULL is allowed
// Looks after the keys; once a second. True: they are others than at the call before.
bool nl_jwks_refresh(struct nl_jwks *login, const struct nl_settings *settings);
// NULL: it is valid now. Else why not.
const char *nl_jwks_check(struct nl_jwks *login, const struct nl_settings *settings,
                          const char *token, uint64_t now_ms, struct nl_jwt *ret);
// That reason is this node's, not the token's: another node may take it, or this one later.
bool nl_jwks_cannot_tell(const char *why);
// When the next token expires that was valid; UINT64_MAX: none does.
uint64_t nl_jwks_next_expiry_ms(const struct nl_jwks *login, uint64_t now_ms);

#endif
