#include "common/http/listen.h"

#include <errno.h>
#include <netdb.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/config/config.h"
#include "common/net/dns.h"

enum { BACKLOG = 4096 };

static int try_listen(const struct addrinfo *ai) {
    int fd = socket(ai->ai_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    int one = 1, zero = 0;
    if (fd < 0) {
        return -1;
    }
    // [::] means IPv4 too, whatever the system's default.
    if (setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof one) != 0 ||
        (ai->ai_family == AF_INET6 &&
         setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &zero, sizeof zero) != 0) ||
        bind(fd, ai->ai_addr, ai->ai_addrlen) != 0 || listen(fd, BACKLOG) != 0) {
        int error = errno;
        close(fd);
        errno = error;
        return -1;
    }
    return fd;
}

static uint16_t port_of(int fd) {
    struct sockaddr_storage addr;
    socklen_t len = sizeof addr;
    if (getsockname(fd, (struct sockaddr *)&addr, &len) != 0) {
        return 0;
    }
    return ntohs(addr.ss_family == AF_INET6
                     ? ((const struct sockaddr_in6 *)(const void *)&addr)->sin6_port
                     : ((const struct sockaddr_in *)(const void *)&addr)->sin_port);
}

static int explain(int error, const char *address, char *error_text, size_t error_size) {
    snprintf(error_text, error_size, "can't listen on %s for HTTP: %s", address,
             error == EADDRINUSE ? "the port is in use" : strerror(error));
    return error == EADDRINUSE                               ? NL_EBUSY
           : error == EADDRNOTAVAIL || error == EAFNOSUPPORT ? NL_EINVAL
           : error == EACCES                                 ? NL_EPERM
                                                             : NL_EIO;
}

static int resolve(const char *address, struct nl_dns_result *ret, char *error_text,
                   size_t error_size) {
    char *host = NULL;
    uint16_t port = 0;
    if (nl_parse_address(address, &host, &port) != NL_OK) {
        snprintf(error_text, error_size, "%s is not an address; expected host:port", address);
        return NL_EINVAL;
    }
    bool found = nl_dns_resolve_local(host, port, ret);
    free(host);
    if (!found) {
        snprintf(error_text, error_size, "can't listen on %s for HTTP: %s", address, ret->error);
        return NL_EINVAL;
    }
    return NL_OK;
}

int nl_http_listen(const char *address, int *ret_fd, uint16_t *ret_port, char *error_text,
                   size_t error_size) {
    struct nl_dns_result found;
    int rv = resolve(address, &found, error_text, error_size);
    if (rv != NL_OK) {
        return rv;
    }
    int fd = -1, error = EADDRNOTAVAIL;
    for (const struct addrinfo *ai = found.list; ai != NULL && fd < 0; ai = ai->ai_next) {
        fd = try_listen(ai);
        error = errno;
    }
    if (fd < 0) {
        return explain(error, address, error_text, error_size);
    }
    *ret_fd = fd;
    *ret_port = port_of(fd);
    return NL_OK;
}
