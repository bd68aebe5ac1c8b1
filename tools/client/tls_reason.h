// Why no node could be connected to, if TLS is why.
#ifndef NODELINK_TOOLS_CLIENT_TLS_REASON_H
#define NODELINK_TOOLS_CLIENT_TLS_REASON_H

#include "tools/client/client.h"

// For an error with `unreachable`, after all tries: makes a connection of its own to `only`, or to
// the nodes of the target in order, and puts what it finds into the error's text and next. Blocks
// for two seconds at most, but for the look-up of a name.
void nl_tls_reason_add(const struct nl_client_target *target, const char *only,
                       struct nl_client_error *error);

#endif
