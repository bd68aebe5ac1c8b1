#include "cluster/raft/wire/place.h"

#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>

#include "common/base/err.h"
#include "common/config/config.h"
#include "common/net/tcp.h"

enum {
    BACKLOG = 64,
    USER_TIMEOUT_MS = 5000,  // unacknowledged bytes for this long: the kernel drops the connection
};

char *nl_place_host(const char *address) {
    char *host = NULL;
    uint16_t port;
    return nl_parse_address(address, &host, &port) == NL_OK ? host : NULL;
}

bool nl_place_numeric(const char *host, uint16_t port, struct sockaddr_storage *ret) {
    return uv_ip4_addr(host, port, (struct sockaddr_in *)ret) == 0 ||
           uv_ip6_addr(host, port, (struct sockaddr_in6 *)ret) == 0;
}

const struct addrinfo *nl_place_choose(const struct addrinfo *list, unsigned turn) {
    unsigned n = 1;
    for (const struct addrinfo *a = list->ai_next; a != NULL; a = a->ai_next) {
        n++;
    }
    for (turn %= n; turn > 0; turn--) {
        list = list->ai_next;
    }
    return list;
}

int nl_place_listen(const char *address, uv_tcp_t *listener, uv_connection_cb cb, char *error_text,
                    size_t error_size) {
    char *host;
    uint16_t port;
    char service[8];
    struct addrinfo hints = {
        .ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM, .ai_flags = AI_PASSIVE};
    struct addrinfo *res;
    if (nl_parse_address(address, &host, &port) != NL_OK) {
        snprintf(error_text, error_size, "raft address %s: not host:port", address);
        return NL_EINVAL;
    }
    snprintf(service, sizeof service, "%u", port);
    int rv = getaddrinfo(host, service, &hints, &res);
    free(host);
    if (rv != 0) {
        snprintf(error_text, error_size, "raft address %s: %s", address, gai_strerror(rv));
        return NL_EINVAL;
    }
    rv = uv_tcp_bind(listener, res->ai_addr, 0);
    freeaddrinfo(res);
    rv = rv != 0 ? rv : uv_listen((uv_stream_t *)listener, BACKLOG, cb);
    if (rv != 0) {
        snprintf(error_text, error_size, "can't listen on raft address %s: %s", address,
                 uv_strerror(rv));
        return rv == UV_EADDRINUSE ? NL_EBUSY : NL_EIO;
    }
    return NL_OK;
}

void nl_place_tune(uv_tcp_t *tcp) {
    unsigned timeout_ms = USER_TIMEOUT_MS;
    uv_os_fd_t fd;
    uv_tcp_nodelay(tcp, 1);
    uv_tcp_keepalive(tcp, 1, 5);
    if (uv_fileno((uv_handle_t *)tcp, &fd) == 0) {
        setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &timeout_ms, sizeof timeout_ms);
        nl_tcp_repeat_soon(fd);
    }
}
