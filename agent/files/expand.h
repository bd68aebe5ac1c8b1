// Turns the paths of a copy into paths on this host: home directories and patterns. The flags and
// the spellings are defined in common/tree/path.h.
#ifndef NODELINK_AGENT_FILES_EXPAND_H
#define NODELINK_AGENT_FILES_EXPAND_H

#include <limits.h>
#include <stdbool.h>
#include <stddef.h>

struct nl_files_path_flags {
    bool expand, glob, single;
};

struct nl_files_paths {
    char **items;  // owned, with its strings
    size_t n, capacity;
};

// false: the reason was printed on stderr.
bool nl_files_expand_target(const char *operand, const struct nl_files_path_flags *flags,
                            char out[PATH_MAX]);

// A pattern that matches nothing stays as it is. false: the reason was printed on stderr.
bool nl_files_expand_sources(char *const *operands, size_t n,
                             const struct nl_files_path_flags *flags, struct nl_files_paths *ret);
void nl_files_paths_close(struct nl_files_paths *paths);

#endif
