// Where a node is: a host, and the ports of its three servers. Pure.
#ifndef NODELINK_COMMON_CONTEXTS_NODE_ADDRESS_H
#define NODELINK_COMMON_CONTEXTS_NODE_ADDRESS_H

#include <stdint.h>

struct nl_node_address {
    char *host;  // owned, without brackets
    uint16_t raft, grpc;
    uint16_t http;  // 0: none
};

// "HOST" with the usual ports (7001, 7000, 7002), "HOST:RAFT:GRPC" without HTTP, or
// "HOST:RAFT:GRPC:HTTP". An IPv6 address with ports has brackets. NL_EINVAL, NL_ENOMEM; nothing is
// to be closed then.
int nl_node_address_parse(const char *text, struct nl_node_address *ret);
void nl_node_address_close(struct nl_node_address *place);
// "HOST:PORT", with brackets where they belong. Owned; NULL: no memory.
char *nl_node_address_address(const struct nl_node_address *place, uint16_t port);

#endif
