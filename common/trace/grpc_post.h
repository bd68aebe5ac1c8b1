// One call of a collector's TraceService over gRPC, for a thread that may block. Each has a
// connection of its own.
#ifndef NODELINK_COMMON_TRACE_GRPC_POST_H
#define NODELINK_COMMON_TRACE_GRPC_POST_H

#include "common/trace/post.h"

// As nl_post. A status of gRPC becomes one of HTTP: 503 where the specification of OTLP says that
// it may be sent again, else 400.
void nl_grpc_post(const struct nl_post *post, struct nl_post_answer *ret);

#endif
