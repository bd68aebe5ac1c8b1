// Who the nodes of the cluster are, and what this one proves itself with.
#ifndef NODELINK_CLUSTER_RAFT_WIRE_MEMBER_H
#define NODELINK_CLUSTER_RAFT_WIRE_MEMBER_H

#include <stdint.h>

struct nl_raft_member {
    uint64_t id;
    const char *name;
    const char *address;
    // NULL, or where else it may be: by the last configuration that is committed, if the one with
    // `address` is not.
    const char *other;
};

// Files in PEM. The certificate must be for the host of this node's address in the member list,
// and serve both ends of a connection.
struct nl_raft_tls {
    const char *ca_file, *cert_file, *key_file;
};

#endif
