// Interprets the paths given for a file copy, such as "~", "dir/." and wildcards. The client, the
// node and the agent share these rules, which follow scp. Pure.
#ifndef NODELINK_COMMON_TREE_PATH_H
#define NODELINK_COMMON_TREE_PATH_H

#include <stddef.h>

// In the stream, this name marks a directory whose contents are copied into the target itself.
#define NL_TREE_CONTENTS "."

// Flags of the agent's `send` and `receive` builtins.
#define NL_TREE_FLAG_EXPAND "--expand"  // `~` is a home directory, and `dir/.` means the contents
#define NL_TREE_FLAG_GLOB "--glob"      // sources are patterns
#define NL_TREE_FLAG_SINGLE "--single"  // fail if the patterns match more than one name

// The length of a leading "~" or "~user"; 0 if there is none.
size_t nl_tree_path_home_len(const char *path);
// Whether the last component is "." or "..".
bool nl_tree_path_is_contents(const char *path);
bool nl_tree_path_ends_with_slash(const char *path);
// Whether the path has a wildcard or a backslash.
bool nl_tree_path_is_pattern(const char *path);
// Whether a remote source needs NL_TREE_FLAG_EXPAND.
bool nl_tree_path_needs_expansion(const char *path);

// The name that a source gets in the stream: its last component, NL_TREE_CONTENTS, "stdin" for "-",
// or "root" for "/". A name that does not fit is truncated.
void nl_tree_path_name(const char *path, char *out, size_t size);

// Removes slashes from the end of a remote source that is not a pattern.
void nl_tree_path_trim(char *path);

#endif
