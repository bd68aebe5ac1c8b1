// Tells the cluster when this node's backups fail or its certificates near their expiry, so that
// the state machine can queue notifications. Loop thread.
#ifndef NODELINK_SERVER_NODE_HEALTH_REPORT_H
#define NODELINK_SERVER_NODE_HEALTH_REPORT_H

#include <stdint.h>

struct nl_server;

// Initialize this struct to zero. It must outlive the proposals that it has sent to the cluster.
struct nl_health_report {
    uint64_t next_ms, failing_since_ms;  // monotonic
    bool proposing;
};

// Call regularly while the node is up. Proposes a NodeReport if the stored one is out of date.
void nl_health_report_tick(struct nl_health_report *report, struct nl_server *server,
                           uint64_t now_ms);

#endif
