// A table of file digests that one side of a copy has computed. Pure.
#ifndef NODELINK_COMMON_TREE_DIGESTS_H
#define NODELINK_COMMON_TREE_DIGESTS_H

#include <stddef.h>
#include <stdint.h>

#include "common/base/crypto.h"

struct nl_tree_digest {
    uint64_t key[2];
    uint64_t stamp;  // identifies the version of the file that was read
    uint8_t sha256[NL_SHA256_LEN];
    bool hashed;  // sha256 is set
    bool same;    // on the sender: no receiver has reported a difference
};

struct nl_tree_digests {
    struct nl_tree_digest *all;  // owned; in the order of insertion
    uint32_t *slots;             // owned hash table: index into `all` + 1, or 0 if free
    size_t n, capacity;
};

// Returns the entry for `key`, or NULL. Entries returned by find and add are valid until the next
// insertion.
struct nl_tree_digest *nl_tree_digests_find(const struct nl_tree_digests *table, const void *key,
                                            size_t len);
// Returns the existing entry or a new, zeroed one. NULL: the table is full, or there is no memory.
struct nl_tree_digest *nl_tree_digests_add(struct nl_tree_digests *table, const void *key,
                                           size_t len);
void nl_tree_digests_close(struct nl_tree_digests *table);

#endif
