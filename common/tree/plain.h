// Extracts the bytes of a single file from a file copy stream (README.md), and verifies their
// digest as sink.c does. Does no I/O.
#ifndef NODELINK_COMMON_TREE_PLAIN_H
#define NODELINK_COMMON_TREE_PLAIN_H

#include <stddef.h>
#include <stdint.h>

#include "common/base/crypto.h"
#include "common/tree/cause.h"

struct nl_plain;

enum nl_plain_found {
    NL_PLAIN_MORE,      // all input was consumed, and more is expected
    NL_PLAIN_FULL,      // `pass` refused; supply the unconsumed input again
    NL_PLAIN_WHOLE,     // the stream has ended, and the file is verified
    NL_PLAIN_FOLDER,    // not a regular file, or several files
    NL_PLAIN_LEFT_OUT,  // missing, unreadable or changed while it was read
    NL_PLAIN_DAMAGED,
};

// Creates an extractor, or returns NULL if memory runs out. `pass` receives the file's bytes in
// order, at most 64 KiB at a time, with holes as zeros. It returns false to refuse a chunk.
struct nl_plain *nl_plain_new(bool (*pass)(void *user, const void *data, size_t len), void *user);
void nl_plain_free(struct nl_plain *p);  // NULL is allowed

// Feeds the next part of the stream, and sets *ret_taken to the bytes consumed. After any result
// other than NL_PLAIN_MORE and NL_PLAIN_FULL, nothing more is consumed.
enum nl_plain_found nl_plain_take(struct nl_plain *p, const uint8_t *data, size_t len,
                                  size_t *ret_taken);
// Returns the error message after NL_PLAIN_FOLDER, NL_PLAIN_LEFT_OUT or NL_PLAIN_DAMAGED.
const char *nl_plain_text(const struct nl_plain *p);
enum nl_tree_cause nl_plain_cause(const struct nl_plain *p);  // of that error
// Returns the file's digest, which is valid after NL_PLAIN_WHOLE.
const uint8_t *nl_plain_sha256(const struct nl_plain *p);

#endif
