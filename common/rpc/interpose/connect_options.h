// Overrides connect() to set options on gRPC's outgoing sockets, which its C API does not expose:
// fast retransmission of lost packets, and TCP keepalive.
#ifndef NODELINK_COMMON_RPC_INTERPOSE_CONNECT_OPTIONS_H
#define NODELINK_COMMON_RPC_INTERPOSE_CONNECT_OPTIONS_H

// Does nothing. Calling this function makes the linker include the connect() override from the
// static library.
void nl_connect_options_link(void);

#endif
