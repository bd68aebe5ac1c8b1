// For tasks with much input or output. Connecting to the node that holds the agent's stream saves
// forwarding the data through a second node.
#ifndef NODELINK_TOOLS_RUN_OWNER_NODE_H
#define NODELINK_TOOLS_RUN_OWNER_NODE_H

#include "tools/client/client.h"

// Switches to that node if the client knows its address. Does nothing if the lookup fails.
void nl_run_connect_to_owner(struct nl_client *client, const char *agent);

#endif
