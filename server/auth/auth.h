// Credentials of clients and agents. Tokens are compared by their SHA-256 in constant time and
// never stored or logged.
//
// Loop thread.
#ifndef NODELINK_SERVER_AUTH_AUTH_H
#define NODELINK_SERVER_AUTH_AUTH_H

#include <stdint.h>

#include "server/auth/audit.h"
#include "server/auth/rate_limit.h"
#include "server/auth/rbac.h"
#include "server/auth/refused_agents.h"
#include "server/base/parts.h"

struct nl_auth *nl_auth_new(struct nl_server *server);  // NULL: no memory
void nl_auth_free(struct nl_auth *auth);                // NULL is allowed
struct nl_audit *nl_auth_audit(struct nl_auth *auth);   // NULL if there is no audit log
struct nl_rate_limits *nl_auth_limits(const struct nl_auth *auth);
struct nl_jwks *nl_auth_provider_keys(const struct nl_auth *auth);

// Returns the time for checking whether a token is valid. This is the cluster's time, or the host's
// own until the node has caught up after its start.
uint64_t nl_auth_now_ms(const struct nl_server *server);
// Returns the token in "Bearer TOKEN", or NULL if `value` is NULL or has another form.
const char *nl_auth_bearer(const char *value);
// Identifies the owner of a token. A NULL token gives NL_WHO_NOBODY.
void nl_auth_who(const struct nl_server *server, const char *token, struct nl_who *ret);
// Identifies the caller of a ControlService method. An internal call without credentials counts as
// the node itself.
void nl_auth_caller(const struct nl_server *server, const struct nl_rpc_call *call,
                    struct nl_who *ret);
// Records in the cluster that the caller's token was used, at most once an hour.
void nl_auth_used(struct nl_server *server, const struct nl_who *who);
// Authenticates a client. Returns NULL if it is accepted. Otherwise returns the reason, and logs it
// with the peer and the method (rate-limited per address). A user token that this node does not
// know may have been created after the node's last update. Such a token is accepted as
// NL_WHO_UNSURE, and the caller must check it again after nl_catch_up.
const char *nl_auth_client_token(struct nl_server *server, const char *token, const char *peer,
                                 const char *method, struct nl_who *ret_who);
// Rejects a token that is still unknown after the node has caught up. Logs the failure and returns
// the reason.
const char *nl_auth_client_unknown(struct nl_server *server, const struct nl_who *who,
                                   const char *peer, const char *method);
// Applies nl_auth_client_token to a gRPC call. If the token is wrong or missing, ends the call with
// UNAUTHENTICATED and returns false.
bool nl_auth_client(struct nl_rpc_call *call, struct nl_server *server, bool *ret_unsure);
// Returns whether an already authenticated client may stay connected. Its token may since have been
// revoked or removed from the configuration.
bool nl_auth_token_may_stay(const struct nl_server *server, const char *token);
bool nl_auth_client_may_stay(const struct nl_server *server, const struct nl_rpc_call *call);
// Registers a callback that runs within a second after tokens or roles change, or a token expires.
void nl_auth_on_change(struct nl_auth *auth, void (*changed)(struct nl_server *server));

// Returns NULL if a token with this identity may stand for the user of this name, otherwise the
// reason. `user` is the stored user, or NULL. A name that starts with an issuer is reserved for
// that issuer, unless the user is linked to the identity.
const char *nl_auth_name_problem(const char *name, const Nodelink__V1__User *user,
                                 const Nodelink__V1__Identity *identity);

// ---- users' tokens: "nlu_ID_SECRET" ----

enum { NL_USER_TOKEN_PART = 27, NL_USER_TOKEN_SIZE = 4 + 26 + 1 + 26 + 1 };
void nl_user_token_text(const char id[NL_USER_TOKEN_PART], const char secret[NL_USER_TOKEN_PART],
                        char out[NL_USER_TOKEN_SIZE]);

// Returns whether this hash belongs to one of the agent's currently valid tokens.
bool nl_auth_agent_token_ok(const struct nl_state *state, const char *agent_id,
                            const uint8_t token_sha256[32]);
// Returns false if this agent id has failed to authenticate too often from this address. The caller
// then refuses it without checking its token.
bool nl_auth_agent_allowed(struct nl_auth *auth, struct nl_rpc_call *call, const char *agent_id);
// Like nl_auth_agent_token_ok, but also true for an expired ephemeral agent that may return.
bool nl_auth_agent_known(const struct nl_server *server, const char *agent_id,
                         const uint8_t token_sha256[32]);
#define NL_AUTH_LOCKED_OUT "too many wrong tokens; try again later"
// For the `authorize` hook of calls with an agent's token. Returns false if the caller is locked
// out, and ends the call now or later. The node catches up first, because the token may be new.
bool nl_auth_check_lockout(struct nl_server *server, struct nl_rpc_call *call);
// Counts an agent's failed authentication and logs it with the reason `why`.
void nl_auth_agent_failed(struct nl_auth *auth, struct nl_rpc_call *call, const char *agent_id,
                          const char *why);
// Records that an agent's connection was refused because of its id or token.
void nl_auth_agent_refused(struct nl_auth *auth, struct nl_rpc_call *call, const char *agent_id);
// Records for `status` that an agent's stream is refused. `cause` is from common/health/refused.h.
void nl_auth_note_refusal(struct nl_server *server, struct nl_rpc_call *call, const char *cause);
const struct nl_refused_agents *nl_auth_refused_agents(const struct nl_auth *auth);

#endif
