// Collects fully received files under their temporary names, so that one sync covers all of them
// before they are renamed.
#ifndef NODELINK_COMMON_TREE_BATCH_H
#define NODELINK_COMMON_TREE_BATCH_H

#include <stddef.h>
#include <stdint.h>

#include "common/tree/target.h"

struct nl_tree_batch {
    struct nl_tree_waiting *files;  // owned
    size_t n, capacity;
    size_t n_open;  // file descriptors that the batch holds
    uint64_t bytes;
    // The directory on which to call syncfs. That one call syncs all closed files of the batch.
    struct nl_tree_dir *shared;  // a reference; NULL: every file is synced by itself
    dev_t device;
};

// Adds a complete file to the batch and takes ownership of `fd`. `entry` is the file's name in the
// stream. On NL_ENOMEM, the file is deleted.
int nl_tree_batch_add(struct nl_tree_batch *b, const struct nl_tree_location *at,
                      const char *temporary, int fd, uint64_t bytes, const char *entry);
bool nl_tree_batch_is_full(const struct nl_tree_batch *b);
// Returns whether a file in the batch has this name as its temporary or final name.
bool nl_tree_batch_has(const struct nl_tree_batch *b, int dir, const char *name);

// Syncs the files, renames them and syncs the renames. The batch is empty afterwards. NL_EIO: the
// reason is in `error`, and the files that were not renamed are deleted.
// After a failure, errno has the cause.
int nl_tree_batch_commit(struct nl_tree_batch *b, const struct nl_tree_target *target, char *error,
                         size_t error_size);
// Deletes the files that have not been committed.
void nl_tree_batch_close(struct nl_tree_batch *b);

#endif
