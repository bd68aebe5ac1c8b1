// Keeps a client authenticated for longer than its first token lasts. There are three ways:
//
// - The token file is read again when a node refuses the token.
// - In GitHub Actions, the runner supplies a new JWT when a node refuses an expiring one.
// - Elsewhere, a JWT from one of the nodes' jwt-other-issuers is exchanged for a user token before
//   it expires. That token stays in memory, and is revoked when the client ends.
#ifndef NODELINK_TOOLS_CLIENT_RENEWAL_H
#define NODELINK_TOOLS_CLIENT_RENEWAL_H

struct nl_client;
struct nl_renewal;

// Sets client->renewal if the client's token is a JWT. NL_ENOMEM.
int nl_renewal_start(struct nl_client *client);
// Call after a node has refused the current token. Replaces the token if there is another one.
void nl_renewal_after_refusal(struct nl_client *client);
// Cancels all unary calls, and revokes an exchanged token. Runs the loop.
void nl_renewal_stop(struct nl_client *client);

#endif
