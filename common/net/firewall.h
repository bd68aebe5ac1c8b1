// Detects that this host can reach a cluster only through a load balancer.
#ifndef NODELINK_COMMON_NET_FIREWALL_H
#define NODELINK_COMMON_NET_FIREWALL_H

#include <stddef.h>

// Returns true if an address in `used` is one of `nodes`.
bool nl_firewall_uses_node(char *const *used, size_t n_used, char *const *nodes, size_t n_nodes);
// Returns true if none of the addresses in `used` is one of `nodes`, and none of `nodes` accepts a
// TCP connection from this host. All are HOST:PORT. Blocks for up to 1.5 s, plus name resolution.
bool nl_firewall_hides_nodes(char *const *used, size_t n_used, char *const *nodes, size_t n_nodes);

#endif
