// Authorization for ControlService. The method table in control.h gives the permission that each
// method requires, and only methods with a row are served. Loop thread.
#ifndef NODELINK_SERVER_CONTROL_AUTHORIZE_H
#define NODELINK_SERVER_CONTROL_AUTHORIZE_H

#include "server/auth/rbac.h"
#include "server/control/control.h"

// Returns whether the request is allowed. If not, ends the call with PERMISSION_DENIED.
bool nl_authorize(struct nl_server *server, struct nl_rpc_call *call, const struct nl_who *who,
                  const struct nl_wish *wish);
// Records the decision in the audit log. `why` is the reason for a refusal, or NULL. Viewing, and
// reading the output of one's own task, are recorded only if refused.
void nl_authorize_note(struct nl_server *server, const struct nl_rpc_call *call,
                       const struct nl_who *who, const struct nl_wish *wish, const char *role,
                       const char *why);
// Checks a long-running call again, because its token may have been revoked or a role changed.
bool nl_authorize_stream(const struct nl_server *server, const struct nl_rpc_call *call,
                         const struct nl_wish *wish);

#endif
