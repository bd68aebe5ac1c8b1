// Helpers for the commands that change the cluster's membership. They print the plan, ask for
// confirmation on a terminal and make the change. Each prints its errors, and returns an exit code
// or NULL with *ret_exit set.
#ifndef NODELINK_TOOLS_CLUSTER_NODE_CHANGE_H
#define NODELINK_TOOLS_CLUSTER_NODE_CHANGE_H

#include <nodelink/v1/control.pb-c.h>

#include "tools/core/cli.h"

struct nl_node_options {
    bool yes, dry_run, wait;
    uint64_t timeout_ms;  // 0: the default
    const char *prefer;   // the address of the node to ask first; or NULL
    // The remaining options apply only to commands that write a node file for `nodelinkd setup`.
    const char *dir, *secret_file, *ca, *ca_key, *cert, *key;
    struct nl_arg_list sets;
};
extern const struct nl_arg NL_NODE_ARGS[], NL_NODE_FILE_ARGS[];

// Returns the cluster's status as seen by one node.
Nodelink__V1__GetStatusReply *nl_node_status(const struct nl_cli *cli, int *ret_exit);
// Returns the member with this name (borrowed), or NULL. If there are two, returns the newer one,
// which replaces the other.
const Nodelink__V1__Member *nl_node_named(const Nodelink__V1__GetStatusReply *status,
                                          const char *name);

// Checks that the cluster would accept the change, prints `plan` and any warnings, and asks for
// confirmation. Returns false if the command must exit with *ret_exit.
bool nl_node_agree(const struct nl_cli *cli, const struct nl_node_options *options,
                   Nodelink__V1__ChangeNodeRequest *request, const char *plan, int *ret_exit);
// Like nl_node_agree, but does not ask the cluster whether it would accept the change. `even` is
// the resulting number of voters if that is even and needs a warning, otherwise 0.
bool nl_node_confirm(const struct nl_cli *cli, const struct nl_node_options *options,
                     const char *plan, unsigned even, int *ret_exit);
Nodelink__V1__ChangeNodeReply *nl_node_change(const struct nl_cli *cli,
                                              const struct nl_node_options *options,
                                              Nodelink__V1__ChangeNodeRequest *request,
                                              int *ret_exit);
// Updates the addresses in the user's context, if they were those of the cluster's nodes.
void nl_node_follow(const struct nl_cli *cli, const Nodelink__V1__GetStatusReply *before,
                    const Nodelink__V1__ChangeNodeReply *after);
// Waits until the node is a running voter and the node that it replaces has been removed.
int nl_node_wait_voter(const struct nl_cli *cli, const struct nl_node_options *options,
                       uint64_t id);

#endif
