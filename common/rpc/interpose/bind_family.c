#include "common/rpc/interpose/bind_family.h"

#include <errno.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

static thread_local bool ipv4_only;

void nl_rpc_bind_ipv4_only(bool on) {
    ipv4_only = on;
}

static bool is_any_ipv6(const struct sockaddr *addr, socklen_t len) {
    return len >= sizeof(struct sockaddr_in6) && addr->sa_family == AF_INET6 &&
           IN6_IS_ADDR_UNSPECIFIED(&((const struct sockaddr_in6 *)(const void *)addr)->sin6_addr);
}

__attribute__((visibility("default"))) int bind(int fd, const struct sockaddr *addr,
                                                socklen_t len) {
    if (ipv4_only && is_any_ipv6(addr, len)) {
        errno = EAFNOSUPPORT;
        return -1;
    }
    return (int)syscall(SYS_bind, fd, addr, len);
}
