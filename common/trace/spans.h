// Spans in the encoding of OTLP (opentelemetry/proto/trace/v1/trace.proto). Pure.
#ifndef NODELINK_COMMON_TRACE_SPANS_H
#define NODELINK_COMMON_TRACE_SPANS_H

#include <stddef.h>
#include <stdint.h>

#include "common/base/buf.h"
#include "common/trace/traceparent.h"

#define NL_SPAN_BYTES_MAX 4096  // the size limit of one encoded span
#define NL_SPAN_HEAD_MAX 2048   // the most that a request adds to its spans

enum nl_span_kind { NL_SPAN_INTERNAL = 1, NL_SPAN_SERVER = 2, NL_SPAN_CLIENT = 3 };
enum nl_span_status { NL_SPAN_UNSET = 0, NL_SPAN_OK = 1, NL_SPAN_ERROR = 2 };

struct nl_span_attribute {
    const char *key;   // NULL: the attribute is omitted
    const char *text;  // UTF-8, truncated if long; NULL: use `number`
    int64_t number;
};

struct nl_span {
    const uint8_t *trace_id, *id;
    const uint8_t *parent, *link;  // span ids in the same trace, or NULL
    const char *state;             // a result of nl_tracestate_normalize, or NULL
    bool random;                   // as in struct nl_trace
    const char *name;
    enum nl_span_kind kind;
    uint64_t start_ns, end_ns;
    const struct nl_span_attribute *attributes;
    size_t n_attributes;
    enum nl_span_status status;
    const char *why;  // error message; or NULL
};

// Encodes one element of ScopeSpans.spans. Returns its length, or 0 if it is too large.
size_t nl_span_encode(const struct nl_span *span, uint8_t buffer[NL_SPAN_BYTES_MAX]);

// Returns the total length of the leading spans in `spans` that fit into `max` bytes, and their
// number in *ret_count. `spans` must consist of results of nl_span_encode.
size_t nl_spans_fit(const uint8_t *spans, size_t len, size_t max, uint64_t *ret_count);

struct nl_span_source {
    const char *service, *version, *instance;
};
// Appends an ExportTraceServiceRequest with these results of nl_span_encode to `out`.
[[nodiscard]] int nl_spans_request(const struct nl_span_source *source, const uint8_t *spans,
                                   size_t len, struct nl_buf *out);

#endif
