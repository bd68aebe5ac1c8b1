// Credentials of clients and agents. Tokens are compared by their SHA-256 in constant time and
// never stored or logged.
//
// Loop thread.
#ifndef NODELINK_SERVER_AUTH_AUTH_H
#define NODELINK_SERVER_AUTH_AUTH_H

#include <stdbool.h>
#include <stdint.h>

#include "server/auth/audit.h"
#include "server/auth/rate_limit.h"
#include "server/auth/rbac.h"
#include "server/base/parts.h"

struct nl_auth *nl_auth_new(struct nl_server *server);  // NULL: no memory
void nl_auth_free(struct nl_auth *auth);                // NULL is allowed
struct nl_audit *nl_auth_audit(struct nl_auth *auth);   // NULL: there is none
struct nl_rate_limits *nl_auth_limits(const struct nl_auth *auth);
struct nl_jwks *nl_auth_provider_keys(const struct nl_auth *auth);

// The token in "Bearer TOKEN"; NULL: none. value may be NULL.
const char *nl_auth_bearer(const char *value);
// Whose token it is. NULL: nobody's.
void nl_auth_who(const struct nl_server *server, const char *token, struct nl_who *ret);
// Who calls ControlService. A call from within says nobody's name: it is the node's own.
void nl_auth_caller(const struct nl_server *server, const struct nl_rpc_call *call,
                    struct nl_who *ret);
// Somebody did something with it: the cluster is told, once an hour.
void nl_auth_used(struct nl_server *server, const struct nl_who *who);
// NULL: a client may come in with it; otherwise why not, logged (limited per address) with the
// peer's address and what it called. A user's token that this node doesn't know may be newer than
// its state: it comes in as UNSURE, and whoever serves it looks again after nl_catch_up.
const char *nl_auth_client_token(struct nl_server *server, const char *token, const char *peer,
                                 const char *method, struct nl_who *ret_who);
// It is still not known.
const char *nl_auth_client_unknown(struct nl_server *server, const struct nl_who *who,
                                   const char *peer, const char *method);
// The same for a call. Wrong or missing token: ends it with UNAUTHENTICATED, returns false.
bool nl_auth_client(struct nl_rpc_call *call, struct nl_server *server, bool *ret_unsure);
// Whether who came in once may stay: its token may have been revoked, or taken out of the settings.
bool nl_auth_token_may_stay(const struct nl_server *server, const char *token);
bool nl_auth_client_may_stay(const struct nl_server *server, const struct nl_rpc_call *call);
// Calls it within a second when tokens or roles have changed, or a token has expired.
void nl_auth_on_change(struct nl_auth *auth, void (*changed)(struct nl_server *server));

// ---- users' tokens: "nlu_ID_SECRET" ----

enum { NL_USER_TOKEN_PART = 27, NL_USER_TOKEN_SIZE = 4 + 26 + 1 + 26 + 1 };
void nl_user_token_text(const char id[NL_USER_TOKEN_PART], const char secret[NL_USER_TOKEN_PART],
                        char out[NL_USER_TOKEN_SIZE]);

// Whether the agent's token is one of its valid tokens in the state now.
bool nl_auth_agent_token_ok(const struct nl_state *state, const char *agent_id,
                            const uint8_t token_sha256[32]);
// false: too many failures of this agent id from this address; refuse without looking.
bool nl_auth_agent_allowed(struct nl_auth *auth, struct nl_rpc_call *call, const char *agent_id);
// Notes and logs a failure of an agent; why is logged.
void nl_auth_agent_failed(struct nl_auth *auth, struct nl_rpc_call *call, const char *agent_id,
                          const char *why);

#endif
