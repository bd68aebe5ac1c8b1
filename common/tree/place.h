// A position in a stream of files, from which a new stream of the same files can resume. Pure.
#ifndef NODELINK_COMMON_TREE_PLACE_H
#define NODELINK_COMMON_TREE_PLACE_H

#include <stdint.h>

#include "common/base/crypto.h"
#include "common/tree/entry.h"

struct nl_tree_place {
    uint64_t entries;               // entries received so far
    uint64_t offset;                // bytes received of the last entry, if it is incomplete
    uint8_t digest[NL_SHA256_LEN];  // of the entries' metadata, not their content
};

enum { NL_TREE_PLACE_TEXT_MAX = 2 * 21 + 2 * NL_SHA256_LEN + 1 };

// Advances the position by one entry. The digest includes each file's stamp, which identifies the
// file's version, so a position no longer matches once a file has changed.
void nl_tree_place_add(struct nl_tree_place *place, const struct nl_tree_entry *entry);
void nl_tree_place_print(const struct nl_tree_place *place, char out[NL_TREE_PLACE_TEXT_MAX]);
// Returns false and sets *ret to the empty position if the text is invalid.
bool nl_tree_place_parse(const char *text, struct nl_tree_place *ret);

#endif
