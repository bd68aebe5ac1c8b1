// A node's address: a host, and its Raft, gRPC and HTTP ports. Pure.
#ifndef NODELINK_COMMON_CONTEXTS_NODE_ADDRESS_H
#define NODELINK_COMMON_CONTEXTS_NODE_ADDRESS_H

#include <stdint.h>

struct nl_node_address {
    char *host;  // owned, without brackets
    uint16_t raft, grpc;
    uint16_t http;  // 0: none
};

// Parses "HOST" (default ports 7001, 7000, 7002), "HOST:RAFT:GRPC" (no HTTP) or
// "HOST:RAFT:GRPC:HTTP". An IPv6 address with ports needs brackets. After NL_EINVAL or NL_ENOMEM
// there is nothing to close.
int nl_node_address_parse(const char *text, struct nl_node_address *ret);
void nl_node_address_close(struct nl_node_address *place);
// "HOST:PORT", with an IPv6 address in brackets. Owned; NULL: no memory.
char *nl_node_address_address(const struct nl_node_address *place, uint16_t port);

#endif
