// Recovers a cluster that has permanently lost its majority, from the data of one stopped node.
//
// The whole log is applied, including entries not known to be committed, because the lost nodes may
// have committed them. The node becomes the only voter of a cluster with a new incarnation
// (restore.c), which no old data directory can join. The other members remain as spares, without
// log or vote, until they rejoin with empty directories or are replaced or removed.
//
// Blocking, any thread.
#ifndef NODELINK_CLUSTER_STORAGE_RECOVER_H
#define NODELINK_CLUSTER_STORAGE_RECOVER_H

#include <stddef.h>
#include <stdint.h>

#include "cluster/state/state.h"
#include "cluster/storage/data_dir.h"

enum { NL_RECOVER_MEMBERS_MAX = 16, NL_RECOVER_NAME_SIZE = 130 };

struct nl_recover_options {
    const char *data_dir, *cluster_name;
    uint64_t id;
    // The configured members. They supply the names if the log does not have them yet.
    const struct nl_cluster_member *members;
    size_t n_members;
};

struct nl_recover_member {
    uint64_t id;
    char name[NL_RECOVER_NAME_SIZE];
    bool votes;
};

struct nl_recover_found {
    uint64_t id;
    char name[NL_RECOVER_NAME_SIZE];
    uint64_t term, index;  // the last entry; the log with the higher pair is newer
    uint64_t committed;    // later entries may never have been acknowledged
    struct nl_recover_member members[NL_RECOVER_MEMBERS_MAX];  // from the log, including this node
    size_t n_members;
    char incarnation[NL_INCARNATION_SIZE];  // "": never restored or recovered
    const struct nl_state *state;  // with the whole log applied; valid until nl_recover_close
};

struct nl_recover;
// Reads the directory without changing it, and locks it until nl_recover_close. Errors come with a
// message. NL_EBUSY: the node is running; NL_ENOTFOUND: no node data; NL_EINVAL, NL_ECORRUPT,
// NL_EVERSION, NL_EIO, NL_ENOMEM.
int nl_recover_open(const struct nl_recover_options *options, struct nl_recover **ret,
                    char *error_text, size_t error_size);
const struct nl_recover_found *nl_recover_found(const struct nl_recover *recover);
// Builds the new data directory and swaps it in. The old files move to the subfolder *ret_old
// (borrowed). A crash leaves either the old or the new directory; an error leaves the old one and
// sets a message. Call it only once.
int nl_recover_do(struct nl_recover *recover, const char **ret_old, char *error_text,
                  size_t error_size);
void nl_recover_close(struct nl_recover *recover);  // NULL is allowed

// Completes the file swap of an interrupted recovery, if there is one. Call this after locking a
// data directory. On failure, returns NL_EIO with errno set.
int nl_recover_finish(const char *data_dir);

#endif
