// What nodes and clients agree on about a cluster whose upgrade is not complete.
#ifndef NODELINK_COMMON_PROTO_FEATURE_VERSION_H
#define NODELINK_COMMON_PROTO_FEATURE_VERSION_H

// The oldest supported feature version. A cluster below it refuses requests.
constexpr unsigned NL_FEATURE_VERSION_OLDEST = 19;

// The start of that refusal, after "failed: ".
#define NL_UPGRADE_INCOMPLETE "the upgrade of the cluster is not complete"
// A part of the client's own refusal of older nodes.
#define NL_NODES_TOO_OLD "this client needs 0.5.0 or newer on all nodes"

#endif
