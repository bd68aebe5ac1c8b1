// JoinService: hosts join and leave as agents. Callers have no user token, so each method checks
// its own credential.
#ifndef NODELINK_SERVER_CONTROL_JOIN_SERVICE_H
#define NODELINK_SERVER_CONTROL_JOIN_SERVICE_H

#include "common/rpc/rpc.h"

extern const struct nl_rpc_method nl_join_methods[];  // each method's `user` is the nl_server

#endif
