#include "cluster/raft/wire/place.h"

#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>

#include "common/base/err.h"
#include "common/config/config.h"
#include "common/net/tcp.h"

enum {
    BACKLOG = 64,
    // The kernel drops the connection if sent bytes stay unacknowledged for this long.
    USER_TIMEOUT_MS = 5000,
};

char *nl_place_host(const char *address) {
    char *host = NULL;
    uint16_t port;
    return nl_parse_address(address, &host, &port) == NL_OK ? host : NULL;
}

enum nl_dns_status nl_place_poll(const char *address, struct nl_dns_result *ret) {
    char *host = NULL;
    uint16_t port;
    int rv = nl_parse_address(address, &host, &port);
    if (rv != NL_OK) {
        snprintf(ret->error, sizeof ret->error, "%s", nl_strerror(rv));
        return NL_DNS_FAILED;
    }
    enum nl_dns_status status = nl_dns_poll(host, port, ret);
    free(host);
    return status;
}

void nl_place_confirm(const char *address, uint64_t id) {
    char *host = nl_place_host(address);
    if (host != NULL) {
        nl_dns_confirm(host, id);
    }
    free(host);
}

int nl_place_listen(const char *address, uv_tcp_t *listener, uv_connection_cb cb, char *error_text,
                    size_t error_size) {
    char *host;
    uint16_t port;
    struct nl_dns_result found;
    if (nl_parse_address(address, &host, &port) != NL_OK) {
        snprintf(error_text, error_size, "raft address %s: not host:port", address);
        return NL_EINVAL;
    }
    bool resolved = nl_dns_resolve_local(host, port, &found);
    free(host);
    if (!resolved) {
        snprintf(error_text, error_size, "raft address %s: %s", address, found.error);
        return NL_EINVAL;
    }
    int rv = uv_tcp_bind(listener, found.list->ai_addr, 0);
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
