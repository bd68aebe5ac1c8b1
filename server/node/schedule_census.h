// Counts the schedules by their health, for the status and the metrics. That takes a look at each
// of up to 20,000 schedules and its selector, so it is done in slices. Requests that wait at the
// same time share one pass. Loop thread.
#ifndef NODELINK_SERVER_NODE_SCHEDULE_CENSUS_H
#define NODELINK_SERVER_NODE_SCHEDULE_CENSUS_H

#include "common/proto/runs.h"
#include "server/base/parts.h"

enum { NL_CENSUS_NAMED_MAX = 100 };

struct nl_census_entry {
    char name[NL_STATE_ACCESS_NAME_MAX + 1];
    uint32_t count;     // failed results in a row, or skipped hosts
    uint64_t since_ms;  // when it first skipped one of those hosts
};

struct nl_schedule_counts {
    uint32_t by_health[NL_SCHEDULE_FAILING + 1];
    uint32_t skipping;                                    // active schedules that skip hosts
    struct nl_census_entry failing[NL_CENSUS_NAMED_MAX];  // the first ones by name
    // Those that have skipped a host for longest, so that the limit hides no alert.
    struct nl_census_entry skippers[NL_CENSUS_NAMED_MAX + 1];
    size_t n_failing, n_skippers;
    uint64_t spent_us;  // on the loop
};

struct nl_census_waiter {
    // `counts` is valid during the call. NULL: the node is stopping.
    void (*done)(struct nl_census_waiter *waiter, const struct nl_schedule_counts *counts);
    struct nl_census_waiter *prev, *next;
};

struct nl_census {
    struct nl_server *server;
    struct nl_defer_item turn;
    struct nl_census_waiter *served, *waiting;  // by this pass, and for the next one
    char at[NL_STATE_ACCESS_NAME_MAX + 1];      // the schedule that was counted last
    struct nl_schedule_counts counts;
};

void nl_census_init(struct nl_census *census, struct nl_server *server);
// Calls waiter->done once, with counts that are not older than this call. If there are few
// schedules, that happens before it returns.
void nl_census_await(struct nl_census *census, struct nl_census_waiter *waiter);

#endif
