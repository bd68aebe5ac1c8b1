// What a gap in a watched output says. Any thread.
#ifndef NODELINK_COMMON_PROTO_GAP_H
#define NODELINK_COMMON_PROTO_GAP_H

#include <nodelink/v1/control.pb-c.h>
#include <stdbool.h>

// Without a length in either stream: all that followed is gone, and nobody knows how much it was.
static inline bool nl_gap_is_rest(const Nodelink__V1__WatchGap *gap) {
    return gap->stdout_to <= gap->stdout_from && gap->stderr_to <= gap->stderr_from;
}

#endif
