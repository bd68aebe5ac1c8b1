// Why a file could not be read or written, as a code that the HTTP API turns into a status. Pure.
#ifndef NODELINK_COMMON_TREE_CAUSE_H
#define NODELINK_COMMON_TREE_CAUSE_H

#include <stddef.h>
#include <stdint.h>

enum nl_tree_cause {
    NL_TREE_CAUSE_OTHER,  // none of the following, or a cause of a later version
    NL_TREE_CAUSE_NOT_FOUND,
    NL_TREE_CAUSE_DENIED,
    NL_TREE_CAUSE_NO_SPACE,
};

enum nl_tree_cause nl_tree_cause_of_errno(int error);
const char *nl_tree_cause_name(enum nl_tree_cause cause);
enum nl_tree_cause nl_tree_cause_parse(const char *name);  // NULL: NL_TREE_CAUSE_OTHER

// Writes a whole note record, and returns its length. `out` needs room for the text and 32 bytes.
size_t nl_tree_put_note(uint8_t *out, const char *text, enum nl_tree_cause cause);
// `payload` has `len` bytes, followed by a NUL.
enum nl_tree_cause nl_tree_note_cause(const char *payload, size_t len);

#endif
