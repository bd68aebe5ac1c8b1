// For tasks that much is said to or by: the node that has the agent's stream passes it on alone,
// any other one by way of that.
#ifndef NODELINK_TOOLS_RUN_OWNER_NODE_H
#define NODELINK_TOOLS_RUN_OWNER_NODE_H

#include "tools/client/client.h"

// Goes to that node, if it is one of the client's. What can't be found out changes nothing.
void nl_run_connect_to_owner(struct nl_client *client, const char *agent);

#endif
