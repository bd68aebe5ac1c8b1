// What a new node needs and the cluster never sends: the nodes' secret and keys, from files of the
// operator. They go into the node's file, and nowhere else.
#ifndef NODELINK_TOOLS_CLUSTER_NODE_SECRETS_H
#define NODELINK_TOOLS_CLUSTER_NODE_SECRETS_H

#include "common/contexts/node_address.h"
#include "common/contexts/node_file.h"
#include "tools/cluster/node_change.h"

struct nl_node_secrets {
    char *dir;     // where the node's file goes
    char *secret;  // the nodes'
    char *ca;      // NULL: the cluster speaks without TLS
    struct nl_node_keys keys;
    char *admin_sha256;  // the value of admin-token-sha256
    char *settings;      // lines; or NULL
};

// The directory that `nodelinkd init` made for the cluster: `dir`, or the usual place if that is
// NULL. Owned.
char *nl_node_secrets_dir(const char *dir, const char *cluster);
// For the node `name` at `host`. Exit code; what is wrong was said. To be closed in every case.
int nl_node_secrets_open(const struct nl_cli *cli, const struct nl_node_options *options,
                         const char *cluster, const char *name, const char *host,
                         struct nl_node_secrets *ret);
// Takes the admin token hashes from the cluster's shared settings, and with `all` the other lines
// too. --set overrides them. `shared` is empty if the node is too old to send it. Exit code.
int nl_node_secrets_inherit(const struct nl_cli *cli, struct nl_node_secrets *secrets,
                            const char *shared, bool all);
void nl_node_secrets_close(struct nl_node_secrets *secrets);

#endif
