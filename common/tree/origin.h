// Marks a directory that a copy has created under the target's own name, so that a retry does not
// mistake it for a directory to copy into (README.md). All calls block.
#ifndef NODELINK_COMMON_TREE_ORIGIN_H
#define NODELINK_COMMON_TREE_ORIGIN_H

#include <stdbool.h>
#include <stdint.h>

enum nl_tree_origin_state {
    NL_TREE_UNMARKED = 0,
    NL_TREE_UNFINISHED = 'u',
    NL_TREE_FINISHED = 'f',  // on this host, by a copy to many hosts
};

enum { NL_TREE_ORIGIN_HASH_LEN = 8 };

// This struct is the stored form. It is small, so that it fits into the directory's inode.
struct nl_tree_origin {
    uint8_t state;                            // enum nl_tree_origin_state
    uint8_t source[NL_TREE_ORIGIN_HASH_LEN];  // the start of the SHA-256 of the source's name
    uint8_t copy[NL_TREE_ORIGIN_HASH_LEN];    // the same for the copy's ID
};

// A symbolic link, and anything that cannot be read, is unmarked.
struct nl_tree_origin nl_tree_origin_read(const char *path);
bool nl_tree_origin_is(const struct nl_tree_origin *origin, const char *source_name);
// `copy_id` may be NULL, which matches no mark.
bool nl_tree_origin_has_id(const struct nl_tree_origin *origin, const char *copy_id);
// Sets the mark of the directory `name`. After a failure, the old mark stays.
void nl_tree_origin_write(int parent, const char *name, enum nl_tree_origin_state state,
                          const char *source_name, const char *copy_id);

#endif
