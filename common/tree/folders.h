// Tracks copied directories, so that their attributes are set only after all their entries exist. A
// new entry would change a directory's time, and the directory's final mode may forbid new entries.
#ifndef NODELINK_COMMON_TREE_FOLDERS_H
#define NODELINK_COMMON_TREE_FOLDERS_H

#include <stddef.h>

#include "common/tree/metadata.h"
#include "common/tree/target.h"

struct nl_tree_folder {
    char *name;  // owned; as in the stream
    struct nl_tree_attributes attributes;
};

struct nl_tree_folders {
    // An owned array. The first `over` elements are complete directories, each after its
    // subdirectories. The directories that are still being filled follow, outermost first.
    struct nl_tree_folder *all;
    size_t n, room, over;
};

// Marks the open directories that do not contain the next entry `name` as complete. Returns the
// number of complete directories.
size_t nl_tree_folders_leave(struct nl_tree_folders *f, const char *name);
// Adds a directory whose entries follow in the stream. May return NL_ENOMEM.
int nl_tree_folders_enter(struct nl_tree_folders *f, const char *name,
                          const struct nl_tree_attributes *attributes);
// Sets the attributes of the completed directories, and forgets them.
void nl_tree_folders_settle(struct nl_tree_folders *f, const struct nl_tree_target *target,
                            void (*on_failed)(void *user, const char *name, const char *what),
                            void *user);
void nl_tree_folders_close(struct nl_tree_folders *f);

#endif
