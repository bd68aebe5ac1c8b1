// Changes the members of a running local cluster in the same way as for any cluster. The functions
// send a request to the cluster, and then run `nodelinkd setup` or `nodelinkd rejoin` to create the
// node's files.
//
// All functions print errors on stderr and return an exit code. They run the client's event loop
// only while they wait for an RPC call.
#ifndef NODELINK_TOOLS_LOCAL_MEMBERS_H
#define NODELINK_TOOLS_LOCAL_MEMBERS_H

#include <stdint.h>

#include "tools/local/local.h"

// Adds and starts a node with a new name. The node catches up and becomes a voter by itself, which
// nl_local_votes detects. `replaces` is the node to remove afterwards, or NULL.
int nl_local_add_node(const struct nl_cli *cli, struct nl_local *local, struct nl_client *client,
                      const char *replaces, char ret_name[NL_LOCAL_NAME]);
// Removes the node from the cluster. Its process exits by itself when it learns of the removal.
int nl_local_remove_node(const struct nl_cli *cli, struct nl_client *client, const char *name);
// Removes a stopped node from all configuration files. Its folder is kept.
int nl_local_forget_node(const struct nl_cli *cli, struct nl_local *local, const char *name);
// Whether exactly one node has this name, and it is a voter.
bool nl_local_votes(struct nl_client *client, const char *name);
// Whether the cluster no longer has a node with this name.
bool nl_local_is_gone(struct nl_client *client, const char *name);

// Runs `nodelinkd COMMAND --config ITS_FILE FLAG` for a stopped node. FLAG may be NULL. The output
// goes to the node's log.
int nl_local_run_nodelinkd(const struct nl_cli *cli, const struct nl_local *local,
                           const struct nl_local_node *node, const char *command, const char *flag);
// Simulates a lost disk by moving the contents of the node's data directory to a folder next to it.
int nl_local_lose_data(const struct nl_cli *cli, const struct nl_local_node *node);

#endif
