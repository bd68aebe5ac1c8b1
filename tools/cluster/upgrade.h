// Decides whether a node may be restarted now for an upgrade, and which node is next. This module
// makes no RPC calls and reads no clock.
#ifndef NODELINK_TOOLS_CLUSTER_UPGRADE_H
#define NODELINK_TOOLS_CLUSTER_UPGRADE_H

#include "tools/cluster/overview.h"

// The result of the check. Its pointers refer to the overview, which must outlive it.
struct nl_upgrade {
    const struct nl_node_view *next;  // the node to restart; NULL: wait
    const char *reasons[NL_NOTES_MAX + NL_NODES_MAX + 3];
    size_t n_reasons, n_texts;
    char texts[NL_NODES_MAX + 3][300];  // storage for `reasons` other than the overview's notes
    bool mixed;                         // the nodes run different versions
};

// Decides whether a node may be restarted now, and which one. `committed` is the leader's commit
// index from a moment earlier. A node that has not applied that index counts as lagging.
void nl_upgrade_judge(const struct nl_overview *overview, uint64_t committed,
                      struct nl_upgrade *ret);
// Adds a reason to wait. There is room for one after nl_upgrade_judge.
[[gnu::format(printf, 2, 3)]] void nl_upgrade_wait(struct nl_upgrade *u, const char *fmt, ...);

#endif
