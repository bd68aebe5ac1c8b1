#include "common/trace/grpc_post.h"

#include "common/rpc/once.h"

// opentelemetry/proto/collector/trace/v1/trace_service.proto
static const char METHOD[] = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

static bool may_repeat(enum nl_rpc_code code) {
    return code == NL_RPC_CANCELLED || code == NL_RPC_DEADLINE_EXCEEDED || code == NL_RPC_ABORTED ||
           code == NL_RPC_OUT_OF_RANGE || code == NL_RPC_UNAVAILABLE || code == NL_RPC_DATA_LOSS;
}

void nl_grpc_post(const struct nl_post *post, struct nl_post_answer *ret) {
    const struct nl_rpc_once once = {.address = post->url->address,
                                     .method = METHOD,
                                     .tls = post->url->tls,
                                     .head = post->head,
                                     .body = post->body,
                                     .head_len = post->head_len,
                                     .body_len = post->body_len,
                                     .timeout_ms = post->timeout_ms,
                                     .is_over = post->is_over,
                                     .user = post->user};
    *ret = (struct nl_post_answer){.retry_after_ms = UINT64_MAX};
    enum nl_rpc_code code = nl_rpc_once(&once, ret->why, sizeof ret->why);
    ret->status = code == NL_RPC_OK ? 200 : may_repeat(code) ? 503 : 400;
}
