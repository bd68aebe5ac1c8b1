// Who may call what of ControlService. Each method says in control.h's table what its caller has to
// be allowed; one without a row can't be built. Loop thread.
#ifndef NODELINK_SERVER_CONTROL_AUTHORIZE_H
#define NODELINK_SERVER_CONTROL_AUTHORIZE_H

#include "server/auth/rbac.h"
#include "server/control/control.h"

// Whether the caller may, else the call is ended with PERMISSION_DENIED.
bool nl_authorize(struct nl_server *server, struct nl_rpc_call *call, const struct nl_who *who,
                  const struct nl_wish *wish);
// A line of the audit. `why`: not allowed; NULL: it was. What only looks is not noted, unless
// refused.
void nl_authorize_note(struct nl_server *server, const struct nl_rpc_call *call,
                       const struct nl_who *who, const struct nl_wish *wish, const char *role,
                       const char *why);
// For calls that last: whether it still may. Their token may have been revoked meanwhile, or a role
// may have changed.
bool nl_authorize_stream(const struct nl_server *server, const struct nl_rpc_call *call,
                         const struct nl_wish *wish);

#endif
