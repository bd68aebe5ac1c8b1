// Marks a directory that a copy has created under the target's own name, so that a later copy does
// not mistake it for a directory to copy into (README.md). All calls block.
#ifndef NODELINK_COMMON_TREE_ORIGIN_H
#define NODELINK_COMMON_TREE_ORIGIN_H

#include <stdint.h>

#include "common/tree/entry.h"

enum nl_tree_origin_state {
    NL_TREE_UNMARKED = 0,
    NL_TREE_UNFINISHED = 'u',
    NL_TREE_FINISHED = 'f',
};

enum { NL_TREE_ORIGIN_HASH_LEN = 8 };

// This struct is the stored form. It is small, so that it fits into the directory's inode.
struct nl_tree_origin {
    uint8_t state;                            // enum nl_tree_origin_state
    uint8_t source[NL_TREE_ORIGIN_HASH_LEN];  // the start of the SHA-256 of the source's name
    uint8_t parent[NL_TREE_ORIGIN_HASH_LEN];  // tells sources of the same name apart
    uint8_t copy[NL_TREE_ORIGIN_HASH_LEN];    // the start of the SHA-256 of the copy's ID
};

// The stamp of a top-level directory. Its lowest byte is the scope, and the others identify the
// directory that contains `path`.
uint64_t nl_tree_origin_stamp(const char *path, enum nl_tree_scope scope);
enum nl_tree_scope nl_tree_origin_scope(const struct nl_tree_entry *source);
// Returns the mark of an unfinished copy of this top-level directory.
struct nl_tree_origin nl_tree_origin_of(const struct nl_tree_entry *source);

// A symbolic link, and anything that cannot be read, is unmarked.
struct nl_tree_origin nl_tree_origin_read(const char *path);
bool nl_tree_origin_has_name(const struct nl_tree_origin *origin, const char *source_name);
bool nl_tree_origin_is(const struct nl_tree_origin *origin, const struct nl_tree_entry *source);
// `copy_id` may be NULL, which matches no mark.
bool nl_tree_origin_has_id(const struct nl_tree_origin *origin, const char *copy_id);
// Sets the mark of the directory `name`. After a failure, the old mark stays.
void nl_tree_origin_write(int parent, const char *name, struct nl_tree_origin origin,
                          const char *copy_id);

#endif
