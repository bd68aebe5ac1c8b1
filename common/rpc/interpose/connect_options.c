#include "common/rpc/interpose/connect_options.h"

#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "common/net/tcp.h"

// The TCP keepalive time is longer than gRPC's ping interval, so keepalive adds no traffic on
// connections that gRPC pings.
#define KEEPALIVE_S 15

void nl_connect_options_link(void) {}

__attribute__((visibility("default"))) int connect(int fd, const struct sockaddr *addr,
                                                   socklen_t len) {
    nl_tcp_repeat_soon(fd);
    nl_tcp_keep_alive(fd, KEEPALIVE_S);
    return (int)syscall(SYS_connect, fd, addr, len);
}
