nl_proto_library(nl_otlp_proto ROOT . PROTOS otlp.proto)

nl_library(nl_trace FOLDERS .
    LINK nl_base nl_messages nl_proto nl_rpc_once
    PRIVATE_LINK nl_otlp_proto nl::xxhash nl::zlib Threads::Threads ${CMAKE_DL_LIBS})
# Only libcurl's headers: libcurl.c loads the library when it is first needed.
target_include_directories(nl_trace SYSTEM PUBLIC ${NL_DEP_curl_INCLUDE_DIRS})
