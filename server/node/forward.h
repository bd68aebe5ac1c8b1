// Passes a client's call to the node that it is addressed to (common/proto/forward.h).
//
// The first node checks only the caller's token. The named node receives the same token and the
// caller's address, and authorizes, limits and audits the call as if it had arrived directly.
#ifndef NODELINK_SERVER_NODE_FORWARD_H
#define NODELINK_SERVER_NODE_FORWARD_H

#include "common/rpc/rpc.h"
#include "server/base/parts.h"

struct nl_forwarder;

struct nl_forwarder *nl_forwarder_new(struct nl_server *server);  // NULL: no memory
bool nl_forwarder_idle(const struct nl_forwarder *forwarder);
void nl_forwarder_free(struct nl_forwarder *forwarder);  // once it is idle
// Call it whenever the members change. A removed node can then still be asked for its status.
void nl_forward_remember_members(struct nl_forwarder *forwarder);

// For a call that another node has forwarded: verifies that node, and makes the client the call's
// peer. Returns false if it has ended the call.
bool nl_forward_accept(const struct nl_server *server, struct nl_rpc_call *call);
// Whether the call names a node other than this one.
bool nl_forward_is_wanted(const struct nl_server *server, const struct nl_rpc_call *call);
// Forwards such a call once it is authenticated, and ends it now or later. Takes the request, which
// is NULL for a stream.
void nl_forward_call(struct nl_forwarder *forwarder, struct nl_rpc_call *call,
                     ProtobufCMessage *request, uint64_t timeout_ms);

#endif
