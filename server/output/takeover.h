// An agent that speaks only the base protocol (a "stock agent") pushes its output to its node
// (docs/internals/protocol.md). When such an agent moves to this node, this module fetches the
// output that the agent pushed to its previous node. New output continues after that, so offsets
// are the same on all nodes.
//
// All functions run on the event loop thread. During the fetch, the agent's stream is paused
// (nl_stock_waits), for at most two seconds. Output that cannot be fetched becomes a gap, which
// ends at an offset that the agent cannot have reached yet.
#ifndef NODELINK_SERVER_OUTPUT_TAKEOVER_H
#define NODELINK_SERVER_OUTPUT_TAKEOVER_H

#include "server/base/parts.h"

struct nl_takeovers;

struct nl_takeovers *nl_takeovers_new(struct nl_server *server);  // NULL: no memory
// Abandons the fetches in progress. Call it before the cluster closes. NULL is allowed.
void nl_takeovers_stop(struct nl_takeovers *takeovers);
void nl_takeovers_free(struct nl_takeovers *takeovers);  // stop it first; NULL is allowed

void nl_takeovers_on_effect(struct nl_takeovers *takeovers, const struct nl_effect *effect);

#endif
