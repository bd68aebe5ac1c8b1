// The cluster secret and keys that a new node needs. The cluster never sends them, so they come
// from the operator's files. They are written only to the node file.
#ifndef NODELINK_TOOLS_CLUSTER_NODE_SECRETS_H
#define NODELINK_TOOLS_CLUSTER_NODE_SECRETS_H

#include "common/contexts/node_address.h"
#include "common/contexts/node_file.h"
#include "tools/cluster/node_change.h"

struct nl_node_secrets {
    char *dir;     // the directory for the node file
    char *secret;  // the cluster secret
    char *ca;      // NULL: the cluster does not use TLS
    struct nl_node_keys keys;
    char *admin_sha256;     // the value of admin-token-sha256
    char *settings;         // configuration lines; or NULL
    char *shared_settings;  // those of the cluster, if they are not in `settings`; or NULL
};

// Returns the directory that `nodelinkd init` created for the cluster: `dir`, or the default if
// `dir` is NULL. The caller frees the result.
char *nl_node_secrets_dir(const char *dir, const char *cluster);
// Collects the secrets for the node `name` at `host`. Prints errors and returns an exit code. Close
// *ret in every case.
int nl_node_secrets_open(const struct nl_cli *cli, const struct nl_node_options *options,
                         const char *cluster, const char *name, const char *host,
                         struct nl_node_secrets *ret);
// Copies the admin token hashes from the cluster's shared settings, and with `all` the other
// settings too. --set overrides them. Returns an exit code.
int nl_node_secrets_inherit(const struct nl_cli *cli, struct nl_node_secrets *secrets,
                            const char *shared, bool all);
void nl_node_secrets_close(struct nl_node_secrets *secrets);

#endif
