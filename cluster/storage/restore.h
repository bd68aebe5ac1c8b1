// Creates a node's data directory from a backup.
#ifndef NODELINK_CLUSTER_STORAGE_RESTORE_H
#define NODELINK_CLUSTER_STORAGE_RESTORE_H

#include <stddef.h>
#include <stdint.h>

#include "cluster/state/state.h"
#include "cluster/storage/data_dir.h"

struct nl_cluster_restore {
    const char *data_dir, *cluster_name;
    uint64_t id;
    const struct nl_cluster_member *members;
    size_t n_members;
    // True if `members` was read from the cluster itself. The log then defines the members from now
    // on.
    bool named;
    const uint8_t *data;  // the snapshot
    size_t len;
    uint64_t index, term, current_term;
    const char *incarnation;  // must be equal on all nodes of the restored cluster
    bool rejoins;             // the cluster is still running; only this node's directory was lost
    // Optional callback that receives the restored state, with its work already on hold. It is not
    // called if `rejoins` is set.
    void (*on_restored)(const struct nl_state *state);
};
// Creates the data directory. Blocks; any thread. On failure, returns NL_EEXIST, NL_EINVAL,
// NL_ECORRUPT, NL_EVERSION, NL_EIO or NL_ENOMEM with a message. A directory that already holds a
// node's data is left unchanged.
int nl_cluster_restore(const struct nl_cluster_restore *restore, char *error_text,
                       size_t error_size);

#endif
