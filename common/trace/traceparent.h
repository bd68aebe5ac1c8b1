// Parses and formats the W3C Trace Context `traceparent` header. Pure.
#ifndef NODELINK_COMMON_TRACE_TRACEPARENT_H
#define NODELINK_COMMON_TRACE_TRACEPARENT_H

#include <stdint.h>

#define NL_TRACEPARENT_SIZE 56  // with its NUL
#define NL_TRACE_ID_LEN 16
#define NL_SPAN_ID_LEN 8

// Identifies a span.
struct nl_trace {
    uint8_t trace_id[NL_TRACE_ID_LEN];
    uint8_t span_id[NL_SPAN_ID_LEN];
    bool sampled;
    bool random;  // the last 7 bytes of the trace id are random
};

// Returns false for everything that the specification calls invalid. NULL is allowed.
bool nl_traceparent_parse(const char *text, struct nl_trace *ret);
// Always writes version 00. Flags that the specification does not define are zero, as it requires.
void nl_traceparent_format(const struct nl_trace *trace, char out[NL_TRACEPARENT_SIZE]);
uint8_t nl_trace_flags(const struct nl_trace *trace);

#define NL_TRACE_ATTEMPT "attempt"  // the span from a command's start to its end

// Derives the id of a child span of `parent`. It is deterministic, because the node that passes the
// id to a command may not be the node that exports the span.
void nl_trace_span_id(const struct nl_trace *parent, const char *task_id, const char *name,
                      uint64_t number, uint8_t out[NL_SPAN_ID_LEN]);

#endif
