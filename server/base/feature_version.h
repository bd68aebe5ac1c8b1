// Raises the state's feature version after an upgrade, and explains what prevents that. Loop
// thread.
//
// The members report their versions (nl_cluster_rules), but the state adopts the version that they
// share only with the next command (nl_state_has). Plan work by the version of the state.
#ifndef NODELINK_SERVER_BASE_FEATURE_VERSION_H
#define NODELINK_SERVER_BASE_FEATURE_VERSION_H

#include "cluster/cluster.h"

constexpr size_t NL_UPGRADE_REFUSAL_SIZE = 700;

// Whether all members support a feature version that the state has not adopted yet.
[[nodiscard]] bool nl_feature_version_is_due(const struct nl_cluster *cluster);
// Proposes an empty command, so that the state adopts that version. See nl_cluster_propose.
[[nodiscard]] int nl_feature_version_adopt(struct nl_cluster *cluster, uint64_t timeout_ms,
                                           nl_propose_cb done, void *user);
// Writes the refusal for a request that needs a higher version than the members share. This node
// must have caught up, or it may name the wrong member.
const char *nl_feature_version_refusal(struct nl_cluster *cluster,
                                       char text[NL_UPGRADE_REFUSAL_SIZE]);

#endif
