// Reads the Raft directory of a stopped node as the node would at startup, without modifying it.
//
// libraft closes and truncates the newest segments while it loads them. It therefore works in a
// scratch directory (in TMPDIR or /tmp), with links to the files that it only reads and copies of
// the few others.
#ifndef NODELINK_CLUSTER_RAFT_SALVAGE_H
#define NODELINK_CLUSTER_RAFT_SALVAGE_H

#include <stddef.h>
#include <stdint.h>

#include "cluster/raft/raft_node.h"

struct nl_raft_salvage {
    uint64_t current_term;  // the node's current term
    uint64_t index, term;   // of the last entry; 0: there is none
    uint64_t committed;     // later entries may never have been committed
    // The latest member list, committed or not. Free it with nl_raft_servers_free.
    struct nl_raft_servers servers;
};

// Applies the whole log, including uncommitted entries, to the empty `state`. Blocks. Returns
// NL_ECORRUPT, NL_EVERSION, NL_EIO or NL_ENOMEM with a message.
int nl_raft_salvage(const char *dir, uint64_t id, struct nl_state *state,
                    struct nl_raft_salvage *ret, char *error_text, size_t error_size);

#endif
