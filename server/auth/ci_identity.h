// The users and groups of jwt-other-issuers, which are usually CI jobs.
// docs/reference/ci-identities.md describes the rules.
#ifndef NODELINK_SERVER_AUTH_CI_IDENTITY_H
#define NODELINK_SERVER_AUTH_CI_IDENTITY_H

#include <nodelink/v1/command.pb-c.h>

#include "server/auth/jwt.h"
#include "server/base/parts.h"

// Returns why a valid JWT cannot be used as an API token, or NULL if it is not from one of
// jwt-other-issuers or its user has roles of its own. `user` is the stored user named jwt->user, or
// NULL. The text is valid until the next call. Loop thread.
const char *nl_ci_token_problem(const struct nl_server *server, const char *token,
                                const struct nl_jwt *jwt, const Nodelink__V1__User *user);
// Returns whether this reason only asks the client to exchange its JWT, which is not a failure.
bool nl_ci_needs_exchange(const char *why);
// Returns the error for a user without a role, if the cause may be the type of its groups claim.
// Otherwise returns NULL. `claim` may be NULL. The text is valid until the next call.
const char *nl_ci_claim_problem(const char *token, const char *claim, const char *user);

enum { NL_CI_WARNING_SIZE = 400 };
// Returns whether the command gives roles to a name that somebody else can register later. If so,
// writes a warning.
bool nl_ci_grants_to_reusable_name(const struct nl_settings *settings,
                                   const Nodelink__V1__Command *command,
                                   char warning[NL_CI_WARNING_SIZE]);
// Logs a warning for each issuer whose groups are such names.
void nl_ci_log_reusable_claims(const struct nl_settings *settings);

#endif
