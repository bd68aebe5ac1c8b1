nl_library(nl_trace SOURCES exporter.c grpc_post.c post.c spans.c timing.c traceparent.c
    LINK nl_base nl_proto PRIVATE_LINK nl_rpc_once nl::xxhash Threads::Threads ${CMAKE_DL_LIBS})
# Only libcurl's headers: post.c loads the library when it is first needed.
target_include_directories(nl_trace SYSTEM PRIVATE ${NL_DEP_curl_INCLUDE_DIRS})
