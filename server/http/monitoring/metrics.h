// What a node counts (base/figures.h), its queues and the cluster's state as a page for Prometheus.
//
// Loop thread.
#ifndef NODELINK_SERVER_HTTP_MONITORING_METRICS_H
#define NODELINK_SERVER_HTTP_MONITORING_METRICS_H

#include "common/base/buf.h"
#include "server/node/schedule_census.h"

// The whole page. NL_OK, NL_ENOMEM, NL_ETOOBIG: not to be served then. The cluster is open.
int nl_metrics_page(struct nl_server *server, const struct nl_schedule_counts *schedules,
                    struct nl_buf *out);

#endif
