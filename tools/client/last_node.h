// Remembers which node worked after another one had delayed a command, so that later commands start
// there. Each list of addresses has its own file in the user's cache directory. The file is only a
// hint, so all errors are ignored.
#ifndef NODELINK_TOOLS_CLIENT_LAST_NODE_H
#define NODELINK_TOOLS_CLIENT_LAST_NODE_H

#include "tools/client/client.h"

// Returns false if no address was saved recently. The caller must check that the address belongs to
// the cluster.
bool nl_last_node_load(const struct nl_client_target *target, char ret[NL_CLIENT_ADDRESS_SIZE]);
// NULL deletes the saved address.
void nl_last_node_save(const struct nl_client_target *target, const char *address);

#endif
