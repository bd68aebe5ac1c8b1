// A bounded list of the names that a copy sends, for task lists and the audit log.
#ifndef NODELINK_COMMON_TREE_NAMES_H
#define NODELINK_COMMON_TREE_NAMES_H

#include <stddef.h>
#include <stdint.h>

#include "common/tree/exclude.h"

enum { NL_TREE_NAMES_MAX = 32, NL_TREE_NAMES_BYTES = 800 };

// Initialize with {0}.
struct nl_tree_names {
    char text[NL_TREE_NAMES_BYTES];  // shell words, each after a space
    size_t listed;
    uint64_t more;
    bool uncounted;  // there may be more names than `more`
};

// Adds a name from a stream. Pure.
void nl_tree_names_add(struct nl_tree_names *names, const char *name, bool is_dir);
// Adds these local sources, and then the names in them.
void nl_tree_names_add_sources(struct nl_tree_names *names, const char *const *paths, size_t n,
                               const struct nl_tree_excludes *excludes);
// Returns a text such as "COMMAND < site/ site/a.conf (and 3 more)", which the caller frees, or
// NULL if memory runs out.
char *nl_tree_names_append(const char *command, const struct nl_tree_names *names);

#endif
