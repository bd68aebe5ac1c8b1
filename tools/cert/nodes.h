// The certificates of a cluster's nodes, over the cluster: what each has, and new ones for its
// keys.
#ifndef NODELINK_TOOLS_CERT_NODES_H
#define NODELINK_TOOLS_CERT_NODES_H

#include <nodelink/v1/control.pb-c.h>

#include "common/tls/generate.h"
#include "tools/core/cli.h"

struct nl_cert_node {
    char *name, *address;
    Nodelink__V1__CertifyReply *has;  // NULL: `why`
    char why[800];
};
struct nl_cert_nodes {
    char *cluster;
    struct nl_cert_node *list;
    size_t n;
};

// Asks each of them. Exit code, said; a single node that doesn't answer is no failure. To be closed
// in every case.
int nl_cert_nodes_open(const struct nl_cli *cli, struct nl_cert_nodes *ret);
void nl_cert_nodes_close(struct nl_cert_nodes *nodes);

// Certificates for the keys that the node has, signed by `ca`, which has to have signed those of
// before, or be known by `known` (PEM); `trust` is whom the node trusts from then on. false:
// node->why.
bool nl_cert_node_give(const struct nl_cli *cli, struct nl_cert_node *node,
                       const struct nl_tls_pair *ca, const char *known, const char *trust);

#endif
