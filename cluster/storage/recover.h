// A cluster whose majority is gone for good goes on with what one node has: of a stopped node.
//
// Whatever its log holds is taken in, also entries that may never have been committed: the lost
// nodes may have committed them. The node becomes the only voter, in a cluster with an incarnation
// of its own (restore.c): no directory from before can come back. The others stay known, without
// log or vote, until they come back as new ones in their own places, or are replaced or removed.
//
// Blocking, any thread.
#ifndef NODELINK_CLUSTER_STORAGE_RECOVER_H
#define NODELINK_CLUSTER_STORAGE_RECOVER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "cluster/state/state.h"
#include "cluster/storage/data_dir.h"

enum { NL_RECOVER_MEMBERS_MAX = 16, NL_RECOVER_NAME_SIZE = 130 };

struct nl_recover_options {
    const char *data_dir, *cluster_name;
    uint64_t id;
    // As the settings say: for the names, in a log that doesn't have them yet.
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
    uint64_t term, index;  // of the last entry: the log with the higher pair is the newer one
    uint64_t committed;    // entries behind this one may never have been acknowledged
    struct nl_recover_member members[NL_RECOVER_MEMBERS_MAX];  // by the log, this node included
    size_t n_members;
    char incarnation[NL_INCARNATION_SIZE];  // "": never restored nor recovered
    const struct nl_state *state;           // all of it; until the close
};

struct nl_recover;
// Reads the directory, and keeps it locked until the close. Changes nothing. NL_EBUSY: the node
// runs; NL_ENOTFOUND: no node's data; NL_EINVAL, NL_ECORRUPT, NL_EVERSION, NL_EIO, NL_ENOMEM; with
// a sentence.
int nl_recover_open(const struct nl_recover_options *options, struct nl_recover **ret,
                    char *error_text, size_t error_size);
const struct nl_recover_found *nl_recover_found(const struct nl_recover *recover);
// Makes the new directory and puts it in the place of the old one, whose files go to a folder
// inside: *ret_old, borrowed. Killed at any moment it leaves the one or the other. Once. An error
// leaves the old one; with a sentence.
int nl_recover_do(struct nl_recover *recover, const char **ret_old, char *error_text,
                  size_t error_size);
void nl_recover_close(struct nl_recover *recover);  // NULL is allowed

// For whoever has just locked a data directory: ends the exchange of old and new that a recover
// began and that was cut off. Else nothing. NL_EIO with errno.
int nl_recover_finish(const char *data_dir);

#endif
