// What a collector's reply means under the OTLP specification, and when to try again. Pure.
#ifndef NODELINK_COMMON_TRACE_REPLY_H
#define NODELINK_COMMON_TRACE_REPLY_H

#include <stdint.h>

#include "common/base/buf.h"
#include "common/rpc/once.h"
#include "common/trace/headers.h"

#define NL_OTLP_TRIES_MAX 6

enum nl_otlp_outcome {
    NL_OTLP_ACCEPTED,  // all but `rejected` spans were accepted; do not resend
    NL_OTLP_RETRYABLE,
    NL_OTLP_REFUSED,
};

struct nl_otlp_reply {
    enum nl_otlp_outcome outcome;
    uint64_t rejected;        // spans rejected in a partial success
    uint64_t retry_after_ms;  // 0: the collector named no delay
    char status[24];          // "503", "UNAVAILABLE" or "none"
    char message[400];        // UTF-8, without the values of the request's headers
    const char *hint;         // what the operator should do; or NULL
};

// Fills in *ret for a request that got no response.
void nl_otlp_reply_none(enum nl_otlp_outcome outcome, const char *message, const char *hint,
                        struct nl_otlp_reply *ret);

struct nl_otlp_http_response {
    unsigned status;
    const char *content_type;  // or NULL
    int64_t retry_after_s;
    struct nl_buf body;
};
// These interpret a collector's response. `sent` holds the request's headers, whose values are
// masked in the message.
void nl_otlp_reply_of_http(const struct nl_otlp_http_response *response,
                           const struct nl_otlp_headers *sent, struct nl_otlp_reply *ret);
void nl_otlp_reply_of_grpc(const struct nl_rpc_once_result *result,
                           const struct nl_otlp_headers *sent, struct nl_otlp_reply *ret);

// How long to wait after `tries` retryable replies in a row: exponential backoff with jitter, but
// at least the collector's delay, up to an hour. `random` is any number.
uint64_t nl_otlp_backoff_ms(uint64_t retry_after_ms, uint32_t tries, uint64_t random);

#endif
