// Keeps oversized request headers away from gRPC 1.51. That version applies its limit to each
// HTTP/2 frame instead of each call (CVE-2023-33953), and only after the client has acknowledged
// the server's settings.
//
// Every byte of an accepted connection passes through header_meter.h before gRPC parses
// it: in recvmsg() without TLS, and in SSL_read() with TLS. If the meter refuses a header block,
// gRPC receives no further byte and the connection is closed.
//
// Any thread. gRPC uses a connection on one thread at a time.
#ifndef NODELINK_COMMON_RPC_INTERPOSE_HEADER_GUARD_H
#define NODELINK_COMMON_RPC_INTERPOSE_HEADER_GUARD_H

#include <sys/socket.h>

enum nl_header_guard_mode { NL_HEADER_GUARD_OFF, NL_HEADER_GUARD_PLAIN, NL_HEADER_GUARD_TLS };

// Call this with each result of accept4(), also with -1. gRPC creates a connection's TLS object on
// the same thread before it accepts again, which is how the guard pairs the two. Returns false if
// memory runs out; the caller must then close the connection.
bool nl_header_guard_accepted(int fd, enum nl_header_guard_mode mode);
// Checks the `len` bytes that recvmsg() has read from any descriptor. Returns the result that
// recvmsg() must return.
ssize_t nl_header_guard_received(int fd, const struct msghdr *message, size_t len);
// Call this before any descriptor is closed.
void nl_header_guard_closing(int fd);

#endif
