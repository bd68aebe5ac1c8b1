// The audit log's view of calls. A request that may change something gets exactly one line: from
// its log command if it has one, otherwise from the status with which the call ends. Loop thread.
#ifndef NODELINK_SERVER_CONTROL_AUDIT_CALLS_H
#define NODELINK_SERVER_CONTROL_AUDIT_CALLS_H

#include "server/auth/rbac.h"
#include "server/control/control.h"

// The caller is authenticated and the method has not started. `request` is NULL for a stream.
void nl_audit_call_begin(struct nl_server *server, struct nl_rpc_call *call,
                         const struct nl_who *who, const ProtobufCMessage *request);
// An authorization decision. `why`: the reason for the refusal; NULL: `role` allows it.
void nl_audit_call_decided(struct nl_server *server, const struct nl_rpc_call *call,
                           const struct nl_who *who, const struct nl_wish *wish, const char *role,
                           const char *why);
// Fills the actor of the operation's log command. Its texts are borrowed from `op` and `who`.
// False: the node itself is the caller.
bool nl_audit_call_actor(const struct nl_control_op *op, struct nl_who *who,
                         Nodelink__V1__Actor *ret);
// The operation's log command was applied, so its line exists.
void nl_audit_call_applied(const struct nl_control_op *op);

#endif
