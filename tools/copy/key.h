// The key that identifies a copy, so that repeating the command resumes it.
#ifndef NODELINK_TOOLS_COPY_KEY_H
#define NODELINK_TOOLS_COPY_KEY_H

#include "common/tree/part.h"
#include "tools/copy/copy.h"

// Computes the key of a copy. The key is equal for the same command, user and machine. It does not
// depend on file contents, because the sender and receiver check those themselves.
void nl_copy_key(const struct nl_copy *copy, const char *agent, char out[NL_TREE_KEY_LEN + 1]);
// Locks the key until the returned descriptor is closed or this process exits. Returns -1 if
// another process holds the lock.
int nl_copy_hold(const char *key);

#endif
