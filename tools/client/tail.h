// Finds where the last lines of a task's output start, by reading backwards in pieces.
#ifndef NODELINK_TOOLS_CLIENT_TAIL_H
#define NODELINK_TOOLS_CLIENT_TAIL_H

#include <stdint.h>

#include "tools/client/follow.h"

// Sets the offsets in `options` to the start of the last `lines` lines of each stream, counted as
// by `tail -n`, and sets the attempt they belong to. The other options control the reads. On
// failure, returns false and sets *ret_error.
bool nl_tail_find(struct nl_client *client, struct nl_follow_options *options, uint64_t lines,
                  struct nl_client_error *ret_error);

#endif
