// Reads and renews the certificates of a cluster's nodes through the cluster.
#ifndef NODELINK_TOOLS_CERT_NODES_H
#define NODELINK_TOOLS_CERT_NODES_H

#include <nodelink/v1/control.pb-c.h>

#include "common/tls/generate.h"
#include "tools/core/cli.h"

struct nl_cert_node {
    char *name, *address;
    Nodelink__V1__CertifyReply *has;  // the node's certificates; if NULL, `why` has the reason
    char why[800];
    bool may_have_installed;  // the last call sent certificates, and a try has an unknown outcome
};
struct nl_cert_nodes {
    char *cluster;
    struct nl_cert_node *list;
    size_t n;
    uint64_t time_ms;  // the cluster's time; 0: not known
    uint64_t mono_ms;  // when that time was read
};

// Queries every node. Prints errors and returns an exit code. A single node that does not answer is
// not a failure. Close *ret in every case.
int nl_cert_nodes_open(const struct nl_cli *cli, struct nl_cert_nodes *ret);
void nl_cert_nodes_close(struct nl_cert_nodes *nodes);

// Returns the cluster's current time, or this host's if the cluster does not report one.
uint64_t nl_cert_nodes_now_ms(const struct nl_cert_nodes *nodes);

// Sends the node new certificates for its existing keys, signed by `ca` at `now_s`. Its current
// certificates must chain to `known` (PEM). `trust` becomes the node's list of CAs. On failure,
// returns false and sets node->why.
bool nl_cert_node_give(const struct nl_cli *cli, struct nl_cert_node *node,
                       const struct nl_tls_pair *ca, uint64_t now_s, const char *known,
                       const char *trust);

#endif
