// Lists the names that a copy would send, without opening any file.
#ifndef NODELINK_COMMON_TREE_WALK_H
#define NODELINK_COMMON_TREE_WALK_H

#include <stddef.h>

#include "common/tree/exclude.h"

struct nl_tree_item {
    char *name;     // in the stream, such as "site/index.html"
    char *path;     // on this machine
    size_t source;  // the index of the source that it belongs to
    bool is_source, is_dir;
    bool inside;  // see nl_tree_is_excluded
};

// Owns its items and their strings. Initialize with {0}.
struct nl_tree_items {
    struct nl_tree_item *items;
    size_t n, capacity;
    const struct nl_tree_excludes *excludes;  // borrowed, or NULL; the list does not accept these
};

// These functions append to the list, and return false if memory runs out. They leave out what
// cannot be read, because the copy itself reports that.
// The list takes over the item's strings, which are NULL after a failed allocation.
bool nl_tree_items_add(struct nl_tree_items *list, struct nl_tree_item item);
bool nl_tree_items_add_source(struct nl_tree_items *list, const char *path, size_t source);
bool nl_tree_items_add_children(struct nl_tree_items *list, struct nl_tree_item dir);
void nl_tree_items_close(struct nl_tree_items *list);

// Visits the sources, and then their contents level by level, until `visit` returns false. Returns
// whether every item was visited.
bool nl_tree_walk(const char *const *paths, size_t n, const struct nl_tree_excludes *excludes,
                  bool (*visit)(void *user, const struct nl_tree_item *item), void *user);

// Returns whether the copy would send a name that a pattern misses. If so, fills *ret.
bool nl_tree_find_miss(const char *const *paths, size_t n, const struct nl_tree_excludes *excludes,
                       struct nl_tree_miss *ret);

#define NL_TREE_ALL_EXCLUDED "--exclude leaves out every file of the source"
// Returns whether the sources contain files or links, and the patterns leave out all of them.
bool nl_tree_excludes_everything(const char *const *paths, size_t n,
                                 const struct nl_tree_excludes *excludes);

#endif
