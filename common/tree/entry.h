// Encodes and decodes the records of a file copy stream (see README.md). Pure.
#ifndef NODELINK_COMMON_TREE_ENTRY_H
#define NODELINK_COMMON_TREE_ENTRY_H

#include <stddef.h>
#include <stdint.h>

#include "common/base/crypto.h"

#define NL_TREE_MAGIC "nltree1\n"

// The digest in the end record of a file that the receiver must discard.
extern const uint8_t NL_TREE_WITHDRAWN[NL_SHA256_LEN];

enum {
    NL_TREE_MAGIC_LEN = 8,
    NL_TREE_HEAD_LEN = 5,
    NL_TREE_NAME_MAX = 4095,
    // The size limit of every record that does not carry file content.
    NL_TREE_ENTRY_MAX = 32 + 4 * (2 + NL_TREE_NAME_MAX) + 16,
    NL_TREE_BYTES_MAX = 256 * 1024,
};

enum nl_tree_type {
    NL_TREE_DIR = 'd',
    NL_TREE_FILE = 'f',
    NL_TREE_LINK = 'l',
    NL_TREE_HARD = 'h',
    NL_TREE_BYTES = 'b',
    NL_TREE_END = 'e',
    NL_TREE_NOTE = 'n',
    NL_TREE_GO_ON = 'r',
    NL_TREE_CHECK = 'c',
    NL_TREE_SIZE = 's',
    NL_TREE_DONE = 'z',
    NL_TREE_UNSENT = 'u',
    NL_TREE_QUERY = 'q',
    NL_TREE_ASK = 'a',
    NL_TREE_WORKING = 'w',
};

// The kind of a query, stored in the first byte of its payload.
enum nl_tree_query {
    NL_TREE_QUERY_DIR = 'd',
    NL_TREE_QUERY_SIZE = 's',
    NL_TREE_QUERY_DIGEST = 'u',
};

// What a top-level directory does with a target directory that exists (README.md). This is part of
// the directory's stamp (origin.h), which is also the size in its query.
enum nl_tree_scope {
    NL_TREE_MAY_NEST = 0,
    NL_TREE_NEVER_NESTS = 2,  // fails instead of nesting (see nl_tree_target_would_nest)
};

enum { NL_TREE_QUERY_NAME_AT = 1 + 8 };

struct nl_tree_entry {
    enum nl_tree_type type;
    uint32_t mode, uid, gid;
    uint64_t room;  // a file's allocated size on disk
    int64_t seconds;
    uint32_t nanoseconds;
    uint64_t size, stamp;                       // of a file; the stamp changes when the file does
    const char *name, *target, *owner, *group;  // never NULL
};

void nl_tree_put_head(uint8_t *out, enum nl_tree_type type, size_t len);
size_t nl_tree_get_head(const uint8_t *in, enum nl_tree_type *ret_type);
void nl_tree_put_u64(uint8_t *out, uint64_t value);
uint64_t nl_tree_get_u64(const uint8_t *in);
// Writes the payload and returns its length, at most NL_TREE_ENTRY_MAX. 0: a string is too long.
size_t nl_tree_put_entry(uint8_t *out, const struct nl_tree_entry *entry);
// Decodes an entry, and returns false if it is malformed. The strings are NUL-terminated in place,
// so `in` needs one spare byte.
bool nl_tree_get_entry(uint8_t *in, size_t len, struct nl_tree_entry *ret);
// Whether the name is relative and stays below its root: no "..", no empty component, and "." only
// as the first component (NL_TREE_CONTENTS).
bool nl_tree_name_ok(const char *name);

#endif
