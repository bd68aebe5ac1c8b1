// What a node knows about its incarnation (common/proto/incarnation.h) and about the nodes of other
// incarnations. server/node/abandoned.c keeps it up to date, and the other parts only read it.
#ifndef NODELINK_SERVER_BASE_OWN_INCARNATION_H
#define NODELINK_SERVER_BASE_OWN_INCARNATION_H

#include <stddef.h>

enum { NL_OWN_ABANDONED_SIZE = 2048, NL_OWN_RUNNING_MAX = 32 };

struct nl_own_incarnation {
    const char *id;  // "": the cluster was never restored or recovered; NULL: it is not open yet
    // The names and addresses of former members that no current member uses, separated by spaces.
    char abandoned[NL_OWN_ABANDONED_SIZE];
    bool knows_abandoned;
    char *running[NL_OWN_RUNNING_MAX];  // the addresses of abandoned nodes that answer; borrowed
    size_t n_running;
    const char *replaced;  // why this node serves nobody; NULL: its incarnation is in use
};

#endif
