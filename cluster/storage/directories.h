// The file `directories` in a node's data directory: the random id of this directory, and the ids
// of the other nodes' directories. Older versions ignore the file. Blocking.
#ifndef NODELINK_CLUSTER_STORAGE_DIRECTORIES_H
#define NODELINK_CLUSTER_STORAGE_DIRECTORIES_H

#include "cluster/storage/data_dir.h"

enum { NL_DIRECTORIES_MAX = 2 * NL_CLUSTER_MEMBERS_MAX };  // includes former members

struct nl_directories {
    uint64_t own;  // 0: none
    // `list` has been kept since this directory was empty, among nodes that did the same. A node
    // that it lacks is therefore not known to have run.
    bool complete;
    // A digest of this node's configured addresses when the member list last agreed with them; 0:
    // not known.
    uint64_t addresses;
    size_t n;
    struct nl_directory {
        uint64_t node, id;
    } list[NL_DIRECTORIES_MAX];
};

// A missing file, or that of another node, gives zeros. A file from before a restore or recovery
// gives only `own`. NL_ECORRUPT, NL_EIO, NL_ENOMEM.
int nl_directories_read(const struct nl_data_dir *dir, struct nl_directories *ret);
// Durable. NL_EFULL, NL_EIO, NL_ENOMEM.
int nl_directories_write(const struct nl_data_dir *dir, const struct nl_directories *directories);

#endif
