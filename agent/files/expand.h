// Expands home directories and patterns in the paths of a file copy. common/tree/path.h defines the
// flags and the path syntax.
#ifndef NODELINK_AGENT_FILES_EXPAND_H
#define NODELINK_AGENT_FILES_EXPAND_H

#include <limits.h>
#include <stddef.h>

#include "common/tree/cause.h"

struct nl_files_path_flags {
    bool expand, glob, single;
};

struct nl_files_paths {
    char **items;  // the array and its strings are owned
    size_t n, capacity;
};

struct nl_files_failure {
    char text[PATH_MAX + 200];
    enum nl_tree_cause cause;
};
// Returns why the last of the following calls failed.
const struct nl_files_failure *nl_files_expand_failure(void);

// Expands the target path of a copy. On failure, prints the reason on stderr and returns false.
bool nl_files_expand_target(const char *operand, const struct nl_files_path_flags *flags,
                            char out[PATH_MAX]);

// Expands the source paths of a copy. A pattern that matches nothing stays unchanged. On failure,
// prints the reason on stderr and returns false.
bool nl_files_expand_sources(char *const *operands, size_t n,
                             const struct nl_files_path_flags *flags, struct nl_files_paths *ret);
void nl_files_paths_close(struct nl_files_paths *paths);

#endif
