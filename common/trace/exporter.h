// Sends spans to a collector by OTLP over HTTP or gRPC, from a thread of its own. Whoever has a
// span never waits: what doesn't fit the queue is dropped and counted.
//
// Any thread, but for new and close.
#ifndef NODELINK_COMMON_TRACE_EXPORTER_H
#define NODELINK_COMMON_TRACE_EXPORTER_H

#include "common/metrics/metrics.h"
#include "common/trace/spans.h"

struct nl_exporter;

// Strings are copied. NL_EINVAL with a sentence about the endpoint, NL_ENOMEM.
int nl_exporter_new(const char *endpoint, const struct nl_span_source *source,
                    struct nl_exporter **ret, const char **why);
// Sends what is queued for up to grace_ms; it is dropped then. NULL is allowed.
void nl_exporter_close(struct nl_exporter *exporter, uint32_t grace_ms);

void nl_exporter_put(struct nl_exporter *exporter, const struct nl_span *span);

struct nl_exporter_stats {
    uint64_t exported, dropped;  // spans
    uint64_t retries;            // requests that were sent again
    uint64_t queued_bytes, queue_max;
};
void nl_exporter_stats(struct nl_exporter *exporter, struct nl_exporter_stats *ret);
// The same for a page of metrics. NULL: nothing.
void nl_exporter_metrics(struct nl_exporter *exporter, struct nl_metrics *metrics);

// ---- for its tests ---------------------------------------------------------

// After `tries` failures in a row, the last with this answer: how long to wait before the next one;
// UINT64_MAX: never again. `random` is any number.
struct nl_post_answer;
uint64_t nl_exporter_retry_ms(const struct nl_post_answer *answer, uint32_t tries, uint64_t random);

#endif
