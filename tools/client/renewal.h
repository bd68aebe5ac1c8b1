// Keeps a client authenticated for longer than its first token lasts. There are three ways:
//
// - The token file is read again when a node refuses the token.
// - In GitHub Actions, the runner supplies a new JWT when a node refuses an expiring one.
// - Elsewhere, a JWT from one of the nodes' jwt-other-issuers is exchanged for a user token before
//   it expires. That token stays in memory, and is revoked when the client ends.
//
// A JWT whose roles come from groups is exchanged in the same way as soon as a node asks for that.
#ifndef NODELINK_TOOLS_CLIENT_RENEWAL_H
#define NODELINK_TOOLS_CLIENT_RENEWAL_H

struct nl_client;
struct nl_client_error;
struct nl_renewal;

// Sets client->renewal if the client's token is a JWT. NL_ENOMEM.
int nl_renewal_start(struct nl_client *client);
// Call after a node has refused the current token with this message. Replaces the token if there is
// another one, which may block.
void nl_renewal_after_refusal(struct nl_client *client, const char *message);
// Whether a node has refused a JWT with this message only because it must be exchanged.
bool nl_renewal_is_requested(const char *message);
// If the error is the refusal of a token that could not be replaced, changes it to name the cause.
// The result is a transient error if the exchange may succeed later.
void nl_renewal_explain(const struct nl_client *client, struct nl_client_error *error);
// An exchanged token will not be revoked when the client ends, and expires like a login.
void nl_renewal_keep_token(struct nl_client *client);
// Cancels all unary calls, and revokes an exchanged token. Runs the loop.
void nl_renewal_stop(struct nl_client *client);

#endif
