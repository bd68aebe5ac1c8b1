nl_library(nl_trace SOURCES exporter.c grpc_post.c post.c spans.c timing.c traceparent.c
    LINK nl_base nl_proto PRIVATE_LINK nl_rpc_once nl::ssl nl::xxhash Threads::Threads)
