// gRPC authentication: checks a call's token before its request is read. authorize.h then decides
// what the caller may do. Loop thread.
#ifndef NODELINK_SERVER_CONTROL_AUTHENTICATE_H
#define NODELINK_SERVER_CONTROL_AUTHENTICATE_H

#include "server/base/parts.h"

// The `authorize` callback of nl_rpc_service.
bool nl_control_authenticate(struct nl_rpc_call *call, struct nl_server *server);

#endif
