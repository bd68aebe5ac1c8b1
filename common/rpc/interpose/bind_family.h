// Overrides bind() for the whole process. Given 0.0.0.0, gRPC listens on [::] if it can, and has no
// option to prevent that. Users expect 0.0.0.0 to mean IPv4 only.
#ifndef NODELINK_COMMON_RPC_INTERPOSE_BIND_FAMILY_H
#define NODELINK_COMMON_RPC_INTERPOSE_BIND_FAMILY_H

// While `on` is true, binding to [::] fails in the calling thread, as on a host without IPv6.
void nl_rpc_bind_ipv4_only(bool on);

#endif
