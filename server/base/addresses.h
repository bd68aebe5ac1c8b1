// Lists the gRPC addresses of all cluster nodes, ordered by node id, for agents to connect to. Loop
// thread.
#ifndef NODELINK_SERVER_BASE_ADDRESSES_H
#define NODELINK_SERVER_BASE_ADDRESSES_H

#include <stddef.h>

#include "cluster/cluster.h"

// A zeroed struct is an empty list.
struct nl_addresses {
    char **list;  // owned, including the strings
    size_t count;
};

// Reads the addresses of the cluster's current nodes. After NL_ENOMEM, *ret is empty.
int nl_addresses_read(struct nl_cluster *cluster, struct nl_addresses *ret);
bool nl_addresses_same(const struct nl_addresses *a, const struct nl_addresses *b);
void nl_addresses_close(struct nl_addresses *addresses);

#endif
