// Overrides connect() to set options on gRPC's outgoing sockets, which its C API does not expose:
// fast retransmission of lost packets, and TCP keepalive.
#ifndef NODELINK_COMMON_RPC_INTERPOSE_CONNECT_OPTIONS_H
#define NODELINK_COMMON_RPC_INTERPOSE_CONNECT_OPTIONS_H

// Does nothing. Calling this function makes the linker include the connect() override from the
// static library.
void nl_connect_options_link(void);
// Whether one of the latest TCP connections of this process is established to "host:port". gRPC
// does not tell a host that is off from one that is slow in the handshakes after TCP's.
bool nl_connect_is_established(const char *address);
// Whether such a connection has waited a while for its first byte. This excludes a handshake that
// is about to fail, or has failed.
bool nl_connect_is_unanswered(const char *address);

#endif
