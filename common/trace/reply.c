#include "common/trace/reply.h"

#include <otlp.pb-c.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "common/base/text.h"

enum { BACKOFF_MS = 1000, BACKOFF_MS_MAX = 30000, DELAY_S_MAX = 3600 };

static const char CHECK_CREDENTIALS[] =
    "check the credentials in trace-headers-file or OTEL_EXPORTER_OTLP_HEADERS";
static const char CHECK_ENDPOINT[] =
    "check the endpoint's protocol, port and path; collectors use port 4318 for HTTP and 4317 for "
    "gRPC";
static const char CHECK_SIZE[] = "let the collector accept requests of 1 MiB";

// Stores the collector's message. Secrets are masked before the text is truncated, so that no
// partial secret remains at the end.
static void set_message(struct nl_otlp_reply *reply, const struct nl_otlp_headers *sent,
                        const void *text, size_t len) {
    char *copy = len > 0 ? calloc(1, len + 1) : NULL;
    if (copy != NULL) {
        memcpy(copy, text, len);
        nl_otlp_headers_mask(sent, copy);
        snprintf(reply->message, sizeof reply->message, "%s", copy);
        nl_text_utf8_mend(reply->message);
        free(copy);
    }
}

static uint64_t clamp_retry_delay_ms(int64_t seconds) {
    return seconds < 0 ? 0 : (uint64_t)(seconds < DELAY_S_MAX ? seconds : DELAY_S_MAX) * 1000;
}

static void read_partial_success(const struct nl_buf *body, const struct nl_otlp_headers *sent,
                                 struct nl_otlp_reply *reply) {
    Nlotlp__Response *response = nlotlp__response__unpack(NULL, body->len, body->data);
    const Nlotlp__PartialSuccess *partial = response != NULL ? response->partial_success : NULL;
    if (partial != NULL) {
        reply->rejected = partial->rejected_spans > 0 ? (uint64_t)partial->rejected_spans : 0;
        set_message(reply, sent, partial->error_message, strlen(partial->error_message));
    }
    nlotlp__response__free_unpacked(response, NULL);
}

void nl_otlp_reply_none(enum nl_otlp_outcome outcome, const char *message, const char *hint,
                        struct nl_otlp_reply *ret) {
    *ret = (struct nl_otlp_reply){.outcome = outcome, .status = "none", .hint = hint};
    snprintf(ret->message, sizeof ret->message, "%s", message);
    nl_text_utf8_mend(ret->message);
}

// ---- HTTP ------------------------------------------------------------------

static bool has_content_type(const struct nl_otlp_http_response *response, const char *type) {
    return response->content_type != NULL &&
           strncasecmp(response->content_type, type, strlen(type)) == 0;
}

// Extracts the error message from the body. A collector sends a google.rpc.Status, and a proxy in
// front of it sends text.
static void read_http_error(const struct nl_otlp_http_response *response,
                            const struct nl_otlp_headers *sent, struct nl_otlp_reply *reply) {
    const struct nl_buf *body = &response->body;
    if (has_content_type(response, "text/plain") ||
        has_content_type(response, "application/json")) {
        set_message(reply, sent, body->data, body->len);
    } else if (has_content_type(response, "application/x-protobuf")) {
        Nlotlp__Status *status = nlotlp__status__unpack(NULL, body->len, body->data);
        if (status != NULL) {
            set_message(reply, sent, status->message, strlen(status->message));
        }
        nlotlp__status__free_unpacked(status, NULL);
    }
}

void nl_otlp_reply_of_http(const struct nl_otlp_http_response *response,
                           const struct nl_otlp_headers *sent, struct nl_otlp_reply *ret) {
    unsigned status = response->status;
    *ret = (struct nl_otlp_reply){.outcome = NL_OTLP_REFUSED};
    snprintf(ret->status, sizeof ret->status, "%u", status);
    if (status / 100 == 2 && has_content_type(response, "text/html") && response->body.len > 0) {
        // The URL leads to a web UI or a login page, which answers every request with 200.
        snprintf(ret->message, sizeof ret->message, "the response is a web page, not OTLP");
        ret->hint = CHECK_ENDPOINT;
        return;
    }
    if (status / 100 == 2) {
        ret->outcome = NL_OTLP_ACCEPTED;
        read_partial_success(&response->body, sent, ret);
        return;
    }
    read_http_error(response, sent, ret);
    if (status == 429 || status == 502 || status == 503 || status == 504) {
        ret->outcome = NL_OTLP_RETRYABLE;
        ret->retry_after_ms = clamp_retry_delay_ms(response->retry_after_s);
    } else if (status == 407) {  // only a proxy sends this, so the collector has refused nothing
        ret->outcome = NL_OTLP_RETRYABLE;
        ret->hint =
            "a proxy in front of the collector requires authentication; allow this host "
            "there, or use an endpoint that needs no proxy";
    } else if (status == 401 || status == 403) {
        ret->hint = CHECK_CREDENTIALS;
    } else if (status == 413) {
        ret->hint = CHECK_SIZE;
    } else if (status / 100 == 3) {
        ret->hint = "set the endpoint to the URL that the collector redirects to";
    } else if (status == 404 || status == 405 || status == 415) {
        ret->hint = CHECK_ENDPOINT;
    }
}

// ---- gRPC ------------------------------------------------------------------

// Reads the retry delay from a gRPC status. Returns false if the details contain no RetryInfo.
static bool read_retry_info(const struct nl_buf *details, uint64_t *ret_ms) {
    Nlotlp__Status *status = nlotlp__status__unpack(NULL, details->len, details->data);
    Nlotlp__RetryInfo *info = NULL;
    for (size_t i = 0; status != NULL && info == NULL && i < status->n_details; i++) {
        const Nlotlp__Detail *detail = status->details[i];
        const char *type = strrchr(detail->type_url, '/');
        if (type != NULL && strcmp(type, "/google.rpc.RetryInfo") == 0) {
            info = nlotlp__retry_info__unpack(NULL, detail->value.len, detail->value.data);
        }
    }
    bool found = info != NULL;
    if (found && info->retry_delay != NULL) {
        int32_t nanos = info->retry_delay->nanos;
        *ret_ms = clamp_retry_delay_ms(info->retry_delay->seconds) +
                  (nanos > 0 ? (uint64_t)nanos / 1000000 : 0);
    }
    nlotlp__retry_info__free_unpacked(info, NULL);
    nlotlp__status__free_unpacked(status, NULL);
    return found;
}

void nl_otlp_reply_of_grpc(const struct nl_rpc_once_result *result,
                           const struct nl_otlp_headers *sent, struct nl_otlp_reply *ret) {
    enum nl_rpc_code code = result->code;
    *ret = (struct nl_otlp_reply){.outcome = NL_OTLP_REFUSED};
    snprintf(ret->status, sizeof ret->status, "%s", nl_rpc_code_name(code));
    if (code == NL_RPC_OK) {
        ret->outcome = NL_OTLP_ACCEPTED;
        read_partial_success(&result->response, sent, ret);
        return;
    }
    set_message(ret, sent, result->message.data, result->message.len);
    uint64_t delay = 0;
    bool throttled = read_retry_info(&result->details, &delay);
    if (code == NL_RPC_CANCELLED || code == NL_RPC_DEADLINE_EXCEEDED || code == NL_RPC_ABORTED ||
        code == NL_RPC_OUT_OF_RANGE || code == NL_RPC_UNAVAILABLE || code == NL_RPC_DATA_LOSS ||
        (code == NL_RPC_RESOURCE_EXHAUSTED && throttled)) {
        ret->outcome = NL_OTLP_RETRYABLE;
        ret->retry_after_ms = delay;
    } else if (code == NL_RPC_UNAUTHENTICATED || code == NL_RPC_PERMISSION_DENIED) {
        ret->hint = CHECK_CREDENTIALS;
    } else if (code == NL_RPC_UNIMPLEMENTED) {
        ret->hint = CHECK_ENDPOINT;
    }
}

// ---- retries ---------------------------------------------------------------

uint64_t nl_otlp_backoff_ms(uint64_t retry_after_ms, uint32_t tries, uint64_t random) {
    uint64_t most = BACKOFF_MS;
    for (uint32_t i = 1; i < tries && most < BACKOFF_MS_MAX; i++) {
        most = 2 * most < BACKOFF_MS_MAX ? 2 * most : BACKOFF_MS_MAX;
    }
    uint64_t least = retry_after_ms > most / 2 ? retry_after_ms : most / 2;
    return least + random % (most / 2 + 1);
}
