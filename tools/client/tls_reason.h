// Adds a diagnosis of TLS and the proxy to the error when no node could be reached.
#ifndef NODELINK_TOOLS_CLIENT_TLS_REASON_H
#define NODELINK_TOOLS_CLIENT_TLS_REASON_H

#include "tools/client/client.h"

// Call this function for an `unreachable` error, after the last attempt. It connects to the address
// `only` or, if that is NULL, to the target's nodes in order, and writes any finding to error->text
// and error->next. It blocks for at most two seconds, plus name resolution.
void nl_tls_reason_add(const struct nl_client_target *target, const char *only,
                       struct nl_client_error *error);

#endif
