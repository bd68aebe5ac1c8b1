#include "common/rpc/once.h"
#include "common/trace/post.h"

// opentelemetry/proto/collector/trace/v1/trace_service.proto
static const char METHOD[] = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

void nl_grpc_post(const struct nl_post *post, struct nl_otlp_reply *ret) {
    const struct nl_otlp_config *config = post->config;
    const struct nl_rpc_once once = {.address = config->address,
                                     .method = METHOD,
                                     .user_agent = post->user_agent,
                                     .tls = config->tls,
                                     .gzip = config->gzip,
                                     .ca_file = config->ca_file,
                                     .cert_file = config->cert_file,
                                     .key_file = config->key_file,
                                     .names = post->headers->names,
                                     .values = post->headers->values,
                                     .n_headers = post->headers->count,
                                     .request = post->body,
                                     .timeout_ms = config->timeout_ms,
                                     .is_over = post->is_over,
                                     .user = post->user};
    struct nl_rpc_once_result result;
    nl_rpc_once(&once, &result);
    nl_otlp_reply_of_grpc(&result, post->headers, ret);
    nl_rpc_once_result_close(&result);
}
