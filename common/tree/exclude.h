// The patterns of `nodelink cp --exclude`, which follow rsync. Pure; any thread.
#ifndef NODELINK_COMMON_TREE_EXCLUDE_H
#define NODELINK_COMMON_TREE_EXCLUDE_H

#include <stddef.h>

// A flag of the agent's `send`, followed by one pattern.
#define NL_TREE_FLAG_EXCLUDE "--exclude"

enum { NL_TREE_EXCLUDES_MAX = 100, NL_TREE_PATTERN_MAX = 255 };

// Initialize with {0}.
struct nl_tree_excludes {
    struct nl_tree_pattern *patterns[NL_TREE_EXCLUDES_MAX];  // owned
    size_t n;
};

// Adds a pattern. Returns NULL, or a static text that explains why the pattern is refused.
const char *nl_tree_excludes_add(struct nl_tree_excludes *excludes, const char *pattern);
void nl_tree_excludes_close(struct nl_tree_excludes *excludes);

// Returns whether a pattern matches this name of a stream, or one of the directories in the name.
// `inside` means that the name's source ends with a slash. As in rsync, the patterns then see only
// the part of the name below the source.
// `excludes` may be NULL. For each pattern, the time is linear in the length of the name.
bool nl_tree_is_excluded(const struct nl_tree_excludes *excludes, const char *name, bool is_dir,
                         bool inside);

// A pattern misses a name if it would match only with the source's own name in front, as "*/.env"
// and "/site/.env" miss .env in the source "site/" or "site/.". The user most likely meant that
// name.
struct nl_tree_miss {
    char text[320], fix[320];  // one line each
};

// The agent's survey of a download prints this, and then the two lines of a miss, on stderr.
#define NL_TREE_MISS_PREFIX "missed: "

// Returns whether a pattern could miss a name in this source, which may have wildcards.
bool nl_tree_may_miss(const struct nl_tree_excludes *excludes, const char *source);
// Returns whether this name of a stream, which must not be excluded, can belong to the source and
// is missed by a pattern. If so, fills *ret.
bool nl_tree_is_missed(const struct nl_tree_excludes *excludes, const char *source,
                       const char *name, bool is_dir, struct nl_tree_miss *ret);

#endif
