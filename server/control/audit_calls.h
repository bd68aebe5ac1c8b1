// Records gRPC calls in the audit log. A request that may change something gets exactly one line:
// from its Raft command if it has one, otherwise from the status with which the call ends. Loop
// thread.
#ifndef NODELINK_SERVER_CONTROL_AUDIT_CALLS_H
#define NODELINK_SERVER_CONTROL_AUDIT_CALLS_H

#include "server/auth/rbac.h"
#include "server/control/control.h"

// Call after the caller is authenticated and before the method starts. `request` is NULL for a
// stream.
void nl_audit_call_begin(struct nl_server *server, struct nl_rpc_call *call,
                         const struct nl_who *who, const ProtobufCMessage *request);
// Records an authorization decision. `why` is the reason for a refusal. If it is NULL, `role`
// allowed the request.
void nl_audit_call_decided(struct nl_server *server, const struct nl_rpc_call *call,
                           const struct nl_who *who, const struct nl_wish *wish, const char *role,
                           const char *why);
// Fills in the actor of the operation's Raft command, with strings borrowed from `op` and `who`.
// Returns false if the node itself is the caller.
bool nl_audit_call_actor(const struct nl_control_op *op, struct nl_who *who,
                         Nodelink__V1__Actor *ret);
// Call this when the operation's Raft command has been applied. Applying the command wrote the
// audit line, so no second line is written when the call ends.
void nl_audit_call_applied(const struct nl_control_op *op);

#endif
