// Why a call failed, for clients that must tell apart errors with the same status code. The server
// sends the reason in the trailer nodelink-reason. A stream that ends with an early status
// (relay.h) has no trailers, so only unary calls can rely on it. Loop thread.
#ifndef NODELINK_COMMON_RPC_REASON_H
#define NODELINK_COMMON_RPC_REASON_H

#include "common/rpc/rpc.h"

enum nl_rpc_reason {
    NL_RPC_REASON_UNREPORTED,  // the error comes from gRPC itself or a proxy
    NL_RPC_REASON_OTHER,       // none of the following, or a reason of a later version
    NL_RPC_REASON_NO_TOKEN,
    NL_RPC_REASON_NO_CERTIFICATE,
    NL_RPC_REASON_PEER_REFUSED,    // the calling node's credential was not accepted
    NL_RPC_REASON_NODE_ABANDONED,  // the client knows that a restore or recovery replaced the node
    NL_RPC_REASON_FORWARD_FAILED,  // a forwarded call was not delivered, or not answered
    NL_RPC_REASON_FORWARD_UNREACHABLE,  // the same, because no connection could be opened
    NL_RPC_REASON_MAYBE_UNTRACKED,  // the task is unknown, but an agent of another node may run it
    NL_RPC_REASON_DNS_FAILED,       // set by the client's own channel
    // Set by the client's own channel, from the state of the call: it ended as UNAVAILABLE before
    // it had a connection, so its request was not sent. A write should be `withdrawable`, which
    // keeps the request from gRPC until then.
    NL_RPC_REASON_NOT_CONNECTED,
};

// Server: call it before nl_rpc_call_finish. The default is NL_RPC_REASON_OTHER.
void nl_rpc_call_set_reason(struct nl_rpc_call *call, enum nl_rpc_reason reason);
// Client: call it in on_closed or `done`, with the status that they received. `call` may be NULL.
enum nl_rpc_reason nl_rpc_call_reason(const struct nl_rpc_call *call,
                                      const struct nl_rpc_status *status);
// Whether the peer reset the stream. gRPC has no code for that, so this depends on its message. The
// result must never decide whether a request was sent.
bool nl_rpc_status_is_reset(const struct nl_rpc_status *status);

#endif
