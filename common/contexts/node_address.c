#include "common/contexts/node_address.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/config/value.h"

enum { RAFT_PORT = 7001, HTTP_PORT = 7002 };

// Only parsing can distinguish an IPv6 address without brackets from a host with ports.
static bool is_ipv6_address(const char *text) {
    struct in6_addr address;
    char plain[INET6_ADDRSTRLEN + 1];
    size_t len = strcspn(text, "%");  // a zone id such as %eth0 may follow
    if (len >= sizeof plain) {
        return false;
    }
    memcpy(plain, text, len);
    plain[len] = '\0';
    return inet_pton(AF_INET6, plain, &address) == 1;
}

// Returns the host's length, or 0 if there is none. *ret_ports points to a colon or the end.
static size_t parse_host(const char *text, const char **ret_host, const char **ret_ports) {
    *ret_host = text;
    if (text[0] == '[') {
        const char *end = strchr(text, ']');
        *ret_host = text + 1;
        *ret_ports = end != NULL ? end + 1 : text;
        return end != NULL ? (size_t)(end - text) - 1 : 0;
    }
    size_t len = is_ipv6_address(text) ? strlen(text) : strcspn(text, ":");
    *ret_ports = text + len;
    return len;
}

static bool parse_ports(const char *text, struct nl_node_address *ret) {
    uint64_t ports[3] = {0};
    size_t n = 0;
    for (; *text == ':' && n < 3; n++) {
        char number[6];
        size_t len = strcspn(++text, ":");
        if (len == 0 || len >= sizeof number) {
            return false;
        }
        memcpy(number, text, len);
        number[len] = '\0';
        if (nl_parse_u64(number, &ports[n]) != NL_OK || ports[n] == 0 || ports[n] > UINT16_MAX) {
            return false;
        }
        text += len;
    }
    ret->raft = (uint16_t)ports[0];
    ret->grpc = (uint16_t)ports[1];
    ret->http = (uint16_t)ports[2];
    return *text == '\0' && n >= 2 && ports[0] != ports[1] && ports[0] != ports[2] &&
           ports[1] != ports[2];
}

int nl_node_address_parse(const char *text, struct nl_node_address *ret) {
    struct nl_node_address place = {.raft = RAFT_PORT, .grpc = NL_GRPC_PORT, .http = HTTP_PORT};
    const char *host, *ports;
    size_t len = parse_host(text, &host, &ports);
    if (len == 0 || (*ports != '\0' && !parse_ports(ports, &place))) {
        return NL_EINVAL;
    }
    place.host = strndup(host, len);
    if (place.host == NULL) {
        return NL_ENOMEM;
    }
    // Reject characters that cannot appear in the `members` setting.
    if (strpbrk(place.host, " \t,/[]") != NULL) {
        free(place.host);
        return NL_EINVAL;
    }
    *ret = place;
    return NL_OK;
}

void nl_node_address_close(struct nl_node_address *place) {
    free(place->host);
    *place = (struct nl_node_address){0};
}

char *nl_node_address_address(const struct nl_node_address *place, uint16_t port) {
    bool v6 = strchr(place->host, ':') != NULL;
    char *text = NULL;
    int n = asprintf(&text, "%s%s%s:%u", v6 ? "[" : "", place->host, v6 ? "]" : "", (unsigned)port);
    return n >= 0 ? text : NULL;
}
