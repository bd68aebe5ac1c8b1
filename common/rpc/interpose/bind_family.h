// bind() for the whole program. gRPC listens on [::] when it is told 0.0.0.0, and on 0.0.0.0 only
// where [::] can't be had; it has no setting for that. Everybody else takes 0.0.0.0 for IPv4.
#ifndef NODELINK_COMMON_RPC_INTERPOSE_BIND_FAMILY_H
#define NODELINK_COMMON_RPC_INTERPOSE_BIND_FAMILY_H

#include <stdbool.h>

// From now on [::] can't be had by this thread, as on a host without IPv6.
void nl_rpc_bind_ipv4_only(bool on);

#endif
