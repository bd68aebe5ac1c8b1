// Calls that pass through a load balancer or another server.
#ifndef NODELINK_COMMON_RPC_RELAY_H
#define NODELINK_COMMON_RPC_RELAY_H

#include "common/rpc/rpc.h"

// A client's stream with this metadata receives its status even through HAProxy (early_status.c).
// Streams with heartbeats send it by themselves.
#define NL_RPC_EARLY_STATUS_KEY "nodelink-early-status"

// Server, after nl_rpc_call_known: replaces the address that nl_rpc_call_peer returns. NL_ENOMEM.
int nl_rpc_call_set_peer(struct nl_rpc_call *call, const char *peer);
// If the client has asked for heartbeats, adds this to the initial metadata without sending it yet.
// nl_rpc_call_send_headers discards it.
void nl_rpc_call_label_stream(struct nl_rpc_call *call, const char *key, const char *value);

#endif
