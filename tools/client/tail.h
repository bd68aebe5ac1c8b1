// Where the last lines of a task's output begin: read from its end backwards, in pieces.
#ifndef NODELINK_TOOLS_CLIENT_TAIL_H
#define NODELINK_TOOLS_CLIENT_TAIL_H

#include <stdbool.h>
#include <stdint.h>

#include "tools/client/follow.h"

// Sets the offsets of `options` to where the last `lines` lines of each stream begin now, as tail
// -n counts them, and its attempt to the one they are of. The rest of `options` says how to read.
// false: *ret_error says why.
bool nl_tail_find(struct nl_client *client, struct nl_follow_options *options, uint64_t lines,
                  struct nl_client_error *ret_error);

#endif
