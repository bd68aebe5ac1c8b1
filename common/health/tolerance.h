// Computes how many node failures a cluster survives, given which of its voters can exchange Raft
// messages. Pure: no calls, no clock.
#ifndef NODELINK_COMMON_HEALTH_TOLERANCE_H
#define NODELINK_COMMON_HEALTH_TOLERANCE_H

#include <stddef.h>
#include <stdint.h>

enum {
    NL_VOTERS_MAX = 16,
    // A link counts as broken after this much silence. Nodes send each other something at least
    // twice a second, so a busy machine or a few lost packets do not reach this limit.
    NL_LINK_BROKEN_MS = 5000,
};

// Voters are numbered from 0, and a set of voters has one bit for each.
struct nl_voters {
    size_t n;
    uint32_t working;
    uint32_t unheard[NL_VOTERS_MAX];  // for each voter, those whose Raft messages do not reach it
};

// Returns the largest number of further failures after which, whichever voters fail, one voter can
// still exchange messages with a majority. Returns -1 if none can do so now. A link that works in
// only one direction is useless, because Raft needs an answer to each request.
int nl_voters_tolerance(const struct nl_voters *voters);

#endif
