// Finds sources of a copy that would overwrite each other in the target.
#ifndef NODELINK_COMMON_TREE_CLASH_H
#define NODELINK_COMMON_TREE_CLASH_H

#include <stddef.h>

#include "common/tree/walk.h"

enum { NL_TREE_CLASH_TEXT_SIZE = 1200 };

// The agent's survey of a download prints this and a clash's text on stderr.
#define NL_TREE_OVERRIDE_PREFIX "overridden: "

struct nl_tree_clashes {
    bool refused;                        // the copy must not start
    char text[NL_TREE_CLASH_TEXT_SIZE];  // why, or else the first override; or empty
    struct nl_tree_items overridden;     // the caller closes it
};

// Finds the names in the target that would get more than one file. Directories of one name merge,
// and if `may_override` is set, a file of a later source then overrides that of an earlier one. Any
// other clash is refused, but a file may be named twice. Only directories that merge are read.
void nl_tree_find_clashes(const char *const *paths, size_t n,
                          const struct nl_tree_excludes *excludes, bool may_override,
                          struct nl_tree_clashes *ret);
// Returns whether a later source overrides the entry with this name in the stream.
bool nl_tree_is_overridden(const struct nl_tree_clashes *clashes, size_t source, const char *name);

#endif
