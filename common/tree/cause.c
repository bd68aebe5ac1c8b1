#include "common/tree/cause.h"

#include <errno.h>
#include <string.h>

#include "common/tree/entry.h"

// These names are part of the protocol.
static const char *const NAMES[] = {
    [NL_TREE_CAUSE_OTHER] = "other",
    [NL_TREE_CAUSE_NOT_FOUND] = "not-found",
    [NL_TREE_CAUSE_DENIED] = "denied",
    [NL_TREE_CAUSE_NO_SPACE] = "no-space",
};

enum nl_tree_cause nl_tree_cause_of_errno(int error) {
    switch (error) {
        case ENOENT:
        case ENOTDIR:
            return NL_TREE_CAUSE_NOT_FOUND;
        case EACCES:
        case EPERM:
        case EROFS:
            return NL_TREE_CAUSE_DENIED;
        case ENOSPC:
        case EDQUOT:
            return NL_TREE_CAUSE_NO_SPACE;
        default:
            return NL_TREE_CAUSE_OTHER;
    }
}

const char *nl_tree_cause_name(enum nl_tree_cause cause) {
    return NAMES[cause];
}

enum nl_tree_cause nl_tree_cause_parse(const char *name) {
    for (size_t i = 0; name != NULL && i < sizeof NAMES / sizeof NAMES[0]; i++) {
        if (strcmp(name, NAMES[i]) == 0) {
            return (enum nl_tree_cause)i;
        }
    }
    return NL_TREE_CAUSE_OTHER;
}

// The cause follows the text's NUL, so that a receiver can read the payload as a C string.
size_t nl_tree_put_note(uint8_t *out, const char *text, enum nl_tree_cause cause) {
    const char *name = nl_tree_cause_name(cause);
    size_t text_size = strlen(text) + 1, len = text_size + strlen(name);
    nl_tree_put_head(out, NL_TREE_NOTE, len);
    memcpy(out + NL_TREE_HEAD_LEN, text, text_size);
    memcpy(out + NL_TREE_HEAD_LEN + text_size, name, len - text_size);
    return NL_TREE_HEAD_LEN + len;
}

enum nl_tree_cause nl_tree_note_cause(const char *payload, size_t len) {
    size_t text_len = strlen(payload);
    return nl_tree_cause_parse(text_len < len ? payload + text_len + 1 : NULL);
}
