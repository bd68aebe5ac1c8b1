// Collects the status of all nodes for a client that cannot reach each of them, such as a browser.
// The node sends the same requests as `nodelink status`, with the client's token. Loop thread.
#ifndef NODELINK_SERVER_NODE_SURVEY_H
#define NODELINK_SERVER_NODE_SURVEY_H

#include "common/health/overview.h"
#include "server/base/parts.h"

// The overview is valid only during the call.
typedef void (*nl_node_survey_done)(void *user, const struct nl_overview *overview);

// `own` is this node's response to the same client; `token` and `peer` identify that client. All
// three are copied. After NL_OK, `done` is called exactly once, possibly before this returns.
// NL_ENOMEM.
int nl_node_survey(struct nl_server *server, const Nodelink__V1__GetStatusReply *own,
                   const char *token, const char *peer, nl_node_survey_done done, void *user);

#endif
