// Exports a span for the time that each traced task's process ran on this host.
//
// Call on the loop thread. A separate thread sends the spans, and nothing waits for it. A task that
// started under an earlier link process gets no span.
#ifndef NODELINK_AGENT_LINK_TRACES_H
#define NODELINK_AGENT_LINK_TRACES_H

#include <nodelink/v1/supervisor.pb-c.h>

#include "common/trace/exporter.h"

struct nl_link_traced;

struct nl_link_traces {
    const char *agent_id;          // borrowed
    struct nl_exporter *exporter;  // NULL: tracing is off
    struct nl_link_traced *tasks;  // running tasks; uthash
};

// Returns NL_OK, even if tracing is off, or NL_ENOMEM.
int nl_link_traces_open(struct nl_link_traces *traces, const struct nl_otlp_settings *settings,
                        const char *agent_id);
void nl_link_traces_close(struct nl_link_traces *traces);

void nl_link_traces_on_request(struct nl_link_traces *traces,
                               const Nodelink__V1__TaskRequest *request);
void nl_link_traces_on_task(struct nl_link_traces *traces, const Nodelink__V1__SupTask *task);

#endif
