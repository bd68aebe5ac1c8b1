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

struct nl_login;

struct nl_login *nl_login_new(void);         // NULL: no memory
void nl_login_free(struct nl_login *login);  // NULL is allowed
// Looks after the keys; once a second. True: they are others than at the call before.
bool nl_login_refresh(struct nl_login *login, const struct nl_settings *settings);
// NULL: it is valid now. Else why not.
const char *nl_login_check(struct nl_login *login, const struct nl_settings *settings,
                           const char *token, uint64_t now_ms, struct nl_jwt *ret);
// That reason is this node's, not the token's: another node may take it, or this one later.
bool nl_login_cannot_tell(const char *why);
// When the next token expires that was valid; UINT64_MAX: none does.
uint64_t nl_login_next_expiry_ms(const struct nl_login *login, uint64_t now_ms);

#endif
