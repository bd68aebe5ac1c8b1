// Checks the entries of a stream against the paths that were requested from its sender. A download
// needs this check, because the sending host must not choose which files are written locally.
#ifndef NODELINK_COMMON_TREE_REQUEST_H
#define NODELINK_COMMON_TREE_REQUEST_H

#include <stddef.h>

#include "common/tree/entry.h"

enum { NL_TREE_REQUEST_NAMES_MAX = 1000000 };  // the limit on top-level entries

struct nl_tree_request;

// Creates a checker for these paths, which are borrowed and follow the rules in path.h. `single`
// means that the target is not a directory. Returns NULL if memory runs out.
struct nl_tree_request *nl_tree_request_new(const char *const *paths, size_t n, bool single);
void nl_tree_request_free(struct nl_tree_request *request);  // NULL is allowed

// Call it for each entry in order. Returns NULL if the entry may be written, else the reason.
const char *nl_tree_request_check(struct nl_tree_request *request, const struct nl_tree_entry *e);

#endif
