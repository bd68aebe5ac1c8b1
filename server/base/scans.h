// Operations that look at many records, one in a turn of the loop: each takes milliseconds, and a
// confirmed round of reads can bring any number of them at once.
//
// Loop thread. Scans are embedded and must stay until they have run.
#ifndef NODELINK_SERVER_BASE_SCANS_H
#define NODELINK_SERVER_BASE_SCANS_H

#include <stdint.h>

#include "server/base/defer.h"

enum { NL_SCANS_MAX = 1024 };

struct nl_scan {
    void (*run)(struct nl_scan *scan);
    struct nl_scan *prev, *next;
};

struct nl_scans {
    struct nl_defer *defer;
    struct nl_defer_item turn;
    struct nl_scan *queue;
    uint32_t count;
};

void nl_scans_init(struct nl_scans *scans, struct nl_defer *defer);
// `run` is called once, in a later turn. NL_EFULL: it is not.
int nl_scans_add(struct nl_scans *scans, struct nl_scan *scan);
// From `run`: it has more to look at, and comes before the others, so that only one keeps what it
// has found. Always succeeds.
void nl_scans_go_on(struct nl_scans *scans, struct nl_scan *scan);

#endif
