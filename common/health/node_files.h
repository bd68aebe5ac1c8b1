// Adds notes about the files that nodes have rejected, and about TLS failures between nodes.
#ifndef NODELINK_COMMON_HEALTH_NODE_FILES_H
#define NODELINK_COMMON_HEALTH_NODE_FILES_H

#include "common/health/overview.h"

// Notes the nodes that run with their previous TLS files. The cluster counts as degraded, because
// a restart would cut such a node off.
void nl_overview_note_rejected_tls(struct nl_overview *overview);
// Notes the nodes' other problems with their files, and their failed TLS connections.
void nl_overview_note_node_files(struct nl_overview *overview);

#endif
