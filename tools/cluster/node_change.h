// What the commands that change the nodes share: they say what will happen, ask on a terminal, and
// do it. Each returns an exit code, or NULL with one; what is wrong was said.
#ifndef NODELINK_TOOLS_CLUSTER_NODE_CHANGE_H
#define NODELINK_TOOLS_CLUSTER_NODE_CHANGE_H

#include <nodelink/v1/control.pb-c.h>

#include "tools/core/cli.h"

struct nl_node_options {
    bool yes, dry_run, wait;
    uint64_t timeout_ms;  // 0: the usual one
    const char *prefer;   // the address of the node to ask first; or NULL
    // Of those that write a node's file.
    const char *dir, *secret_file, *ca, *ca_key, *cert, *key;
    struct nl_arg_list sets;
};
extern const struct nl_arg NL_NODE_ARGS[], NL_NODE_FILE_ARGS[];

// The cluster as one node sees it.
Nodelink__V1__GetStatusReply *nl_node_status(const struct nl_cli *cli, int *ret_exit);
// Borrowed; NULL: none is called so. Of two the one that came later: it replaces the other.
const Nodelink__V1__Member *nl_node_named(const Nodelink__V1__GetStatusReply *status,
                                          const char *name);

// Whether the cluster would do it, and what that means: `plan` is said, with what else is to be
// known. false: it is over, with *ret_exit.
bool nl_node_agree(const struct nl_cli *cli, const struct nl_node_options *options,
                   Nodelink__V1__ChangeNodeRequest *request, const char *plan, int *ret_exit);
// The end of it, for other changes; even: 0.
bool nl_node_confirm(const struct nl_cli *cli, const struct nl_node_options *options,
                     const char *plan, unsigned even, int *ret_exit);
Nodelink__V1__ChangeNodeReply *nl_node_change(const struct nl_cli *cli,
                                              const struct nl_node_options *options,
                                              Nodelink__V1__ChangeNodeRequest *request,
                                              int *ret_exit);
// The addresses that this user's settings have for the cluster follow it, if they were its nodes'.
void nl_node_follow(const struct nl_cli *cli, const Nodelink__V1__GetStatusReply *before,
                    const Nodelink__V1__ChangeNodeReply *after);
// Until the node has a vote and is up, and who it replaces is gone.
int nl_node_wait_voter(const struct nl_cli *cli, const struct nl_node_options *options,
                       uint64_t id);

#endif
