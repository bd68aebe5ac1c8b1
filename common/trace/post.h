// Sends one OTLP export request over HTTP or gRPC. The functions block.
#ifndef NODELINK_COMMON_TRACE_POST_H
#define NODELINK_COMMON_TRACE_POST_H

#include "common/trace/config.h"
#include "common/trace/reply.h"

struct nl_post {
    const struct nl_otlp_config *config;
    const struct nl_otlp_headers *headers;
    const char *user_agent;
    const struct nl_buf *body;    // an encoded ExportTraceServiceRequest
    bool (*is_over)(void *user);  // polled during the request; true cancels it
    void *user;
};

// *connection starts as NULL, and keeps the connection open between requests. SIGPIPE must be
// ignored.
void nl_http_post(void **connection, const struct nl_post *post, struct nl_otlp_reply *ret);
void nl_http_post_close(void *connection);  // NULL is allowed

// Each call uses a connection of its own.
void nl_grpc_post(const struct nl_post *post, struct nl_otlp_reply *ret);

#endif
