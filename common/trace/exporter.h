// Sends spans to a collector by OTLP over HTTP or gRPC, on a separate thread. Callers never block.
// Spans that do not fit in the queue are dropped and counted.
//
// All functions except new and close may be called from any thread.
#ifndef NODELINK_COMMON_TRACE_EXPORTER_H
#define NODELINK_COMMON_TRACE_EXPORTER_H

#include "common/metrics/metrics.h"
#include "common/trace/config.h"
#include "common/trace/spans.h"

struct nl_exporter;

// Creates an exporter from settings that have passed nl_otlp_check, and copies the strings. *ret is
// NULL if tracing is off. Returns NL_OK or NL_ENOMEM.
int nl_exporter_new(const struct nl_otlp_settings *settings, const struct nl_span_source *source,
                    struct nl_exporter **ret);
// Sends queued spans for up to grace_ms, then drops the rest. NULL is allowed.
void nl_exporter_close(struct nl_exporter *exporter, uint32_t grace_ms);

void nl_exporter_put(struct nl_exporter *exporter, const struct nl_span *span);

struct nl_exporter_stats {
    uint64_t exported, dropped;  // spans
    uint64_t retries;            // requests that were sent again
    uint64_t queued_bytes, queue_max;
};
void nl_exporter_stats(struct nl_exporter *exporter, struct nl_exporter_stats *ret);
// Writes the values of nl_exporter_stats as metrics. Does nothing if `exporter` is NULL.
void nl_exporter_metrics(struct nl_exporter *exporter, struct nl_metrics *metrics);

#endif
