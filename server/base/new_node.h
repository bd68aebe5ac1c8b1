// Checks the settings and the certificate of a node that is about to be added or moved, so that the
// cluster does not wait for a node that cannot start or connect. Loop thread.
#ifndef NODELINK_SERVER_BASE_NEW_NODE_H
#define NODELINK_SERVER_BASE_NEW_NODE_H

#include <stddef.h>

#include "server/base/settings.h"

struct nl_new_node {
    const char *name, *raft_address, *grpc_address;
    bool moves;               // it keeps its settings, including those that name local files
    const char *settings;     // configuration lines that override the inherited ones; or ""
    const char *certificate;  // PEM, with its chain; or ""
};

// `own` are this node's settings, which the other node inherits. Returns false with a message.
bool nl_new_node_check(const struct nl_settings *own, const struct nl_new_node *node, char *text,
                       size_t size);

#endif
