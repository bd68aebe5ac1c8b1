// Who gets in over gRPC: a call is judged by its token before its request is read. What it may do
// then says gate.h. Loop thread.
#ifndef NODELINK_SERVER_CONTROL_AUTHENTICATE_H
#define NODELINK_SERVER_CONTROL_AUTHENTICATE_H

#include "server/base/parts.h"

// As `authorize` of nl_rpc_service.
bool nl_control_authenticate(struct nl_rpc_call *call, struct nl_server *server);

#endif
