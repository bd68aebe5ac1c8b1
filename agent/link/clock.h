// Compares this host's clock with the cluster's time, and reports it to the node. Loop thread.
#ifndef NODELINK_AGENT_LINK_CLOCK_H
#define NODELINK_AGENT_LINK_CLOCK_H

#include <nodelink/v1/task.pb-c.h>

#include "common/rpc/rpc.h"

// Belongs to one stream. Both times are relative to the boot clock, so they stay constant until a
// clock is set. A zeroed struct is ready for use.
struct nl_link_clock {
    bool has_cluster_time, has_reported;
    int64_t cluster_ms, reported_ms;
};

// Reads the cluster's time from the response headers. Stock servers send none.
void nl_link_clock_on_headers(struct nl_link_clock *clock, const struct nl_rpc_call *call);
// As nl_rpc_call_send. Adds this host's time to the first message, and again after the clock was
// set. Logs a warning if that time is wrong.
int nl_link_clock_send(struct nl_link_clock *clock, struct nl_rpc_call *call,
                       const Nodelink__V1__TaskResponse *response);

#endif
