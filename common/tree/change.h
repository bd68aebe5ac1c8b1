// Decides from a file's status whether it may have changed while it was read.
#ifndef NODELINK_COMMON_TREE_CHANGE_H
#define NODELINK_COMMON_TREE_CHANGE_H

#include <stdint.h>
#include <sys/stat.h>

enum nl_tree_change {
    NL_TREE_UNCHANGED,      // the bytes that were read are the whole file
    NL_TREE_MAYBE_CHANGED,  // only a second read can tell
    NL_TREE_GROWN,          // like NL_TREE_MAYBE_CHANGED, and the file now has more bytes
    NL_TREE_TRUNCATED,
};

// Like fstat. Sets *ret_recent if the file was changed so recently that another write could get the
// same timestamps. Returns false with errno on failure.
bool nl_tree_stat_before_read(int fd, struct stat *ret, bool *ret_recent);

// Classifies a regular file after `len` bytes were read from it. `before` and `recent` are the
// results of nl_tree_stat_before_read, and `now` is the status after the last read.
enum nl_tree_change nl_tree_classify_change(int fd, const struct stat *before, bool recent,
                                            const struct stat *now, uint64_t len);

#endif
