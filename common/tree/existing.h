// Checks for files that already exist at the destination of a copy.
#ifndef NODELINK_COMMON_TREE_EXISTING_H
#define NODELINK_COMMON_TREE_EXISTING_H

#include <stddef.h>
#include <stdint.h>
#include <sys/stat.h>

#include "common/tree/beneath.h"

// The next two functions check whether an existing entry prevents creating `name` in `dir`. They
// return its description for a message ("a device"), or NULL if nothing is in the way.

// Checks whether a new file or link can get this name. It may replace only a file or link, because
// a rename would otherwise replace a device with a regular file. *ret describes the existing entry,
// and st_mode is 0 if there is none.
const char *nl_tree_blocks_file(int dir, const char *name, struct stat *ret);
// Checks whether the existing entry `name` can serve as a folder of the copy. It must be a folder,
// or a link to a folder below `root`. `path` is the entry's path relative to `root`.
const char *nl_tree_blocks_folder(int dir, const char *name, nl_tree_opener open_folder, int root,
                                  const char *path);

// Creates `name` in `dir` as a hard link to the regular file `first` in the directory `from`.
// Returns -1 with errno on failure.
int nl_tree_link_file(int from, const char *first, int dir, const char *name);

// Returns whether the disk of `dir` has this many bytes free. If not, `error` gives the needed and
// the available size.
bool nl_tree_has_room(int dir, uint64_t bytes, char *error, size_t error_size);

// Counts the bytes outside holes in the first `len` bytes of an existing file, so that a resumed
// sparse file is counted like one that is copied in one pass.
uint64_t nl_tree_count_data(int fd, uint64_t len);

#endif
