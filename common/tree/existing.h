// What has a name already that something else is to get.
#ifndef NODELINK_COMMON_TREE_EXISTING_H
#define NODELINK_COMMON_TREE_EXISTING_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/stat.h>

#include "common/tree/beneath.h"

// Each returns what keeps it from its name in `dir`, for a sentence ("a device"); NULL: nothing.

// Of a file or a link, which replace only files and links: a rename would do it to a device, too,
// and whoever opens that would find a file. *ret: what is there; st_mode 0: nothing.
const char *nl_tree_blocks_file(int dir, const char *name, struct stat *ret);
// Of a folder that could not be made since the name is there: it may be a folder, or a link to one
// below `root`, from where it is `path`.
const char *nl_tree_blocks_folder(int dir, const char *name, nl_tree_opener open_folder, int root,
                                  const char *path);

// Gives the regular file `first` in `from` the further name `name` in `dir`. Returns -1 with
// errno on failure.
int nl_tree_link_file(int from, const char *first, int dir, const char *name);

// Whether the disk of `dir` has room for so many bytes. If not, `error` gives both numbers.
bool nl_tree_has_room(int dir, uint64_t bytes, char *error, size_t error_size);

// Of the first `len` bytes of a file that is there, those that are not in holes: holes count as
// little as in a file that comes whole.
uint64_t nl_tree_count_data(int fd, uint64_t len);

#endif
