# The published protocols that every server speaks besides its own.
nl_proto_library(nl_rpc_proto ROOT ../../proto
    PROTOS grpc/health/v1/health.proto grpc/reflection/v1alpha/reflection.proto)

# For reflection: the .proto files with services, and what they import, as bytes.
set(root ${PROJECT_SOURCE_DIR}/proto)
set(protos nodelink/v1/task.proto nodelink/v1/control.proto nodelink/v1/peer.proto
    nodelink/v1/join.proto nodelink/v1/login.proto
    grpc/health/v1/health.proto grpc/reflection/v1alpha/reflection.proto)
file(GLOB imported ${root}/nodelink/v1/*.proto)
list(TRANSFORM protos PREPEND ${root}/ OUTPUT_VARIABLE proto_paths)
set(descriptors ${CMAKE_CURRENT_BINARY_DIR}/descriptors)
add_custom_command(
    OUTPUT ${descriptors}.c ${descriptors}.pb
    COMMAND ${NL_PROTOC_C} -I ${root} --include_imports --descriptor_set_out=${descriptors}.pb
        ${protos}
    COMMAND ${NL_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/embed-descriptors ${descriptors}.pb
        ${descriptors}.c
    WORKING_DIRECTORY ${root}
    DEPENDS ${proto_paths} ${imported} embed-descriptors
    COMMENT "descriptors for reflection"
    VERBATIM)

nl_library(nl_rpc_codes SOURCES code_name.c LINK nl_messages nl_base nl::protobufc nl::uv)

add_subdirectory(compat)

nl_library(nl_rpc
    SOURCES accept.c args.c bind_probe.c call.c client.c close.c credentials.c deliver.c
        early_status.c ending.c figures.c first_reply.c health.c heartbeat.c inflate.c local.c
        metadata.c pings.c preauth.c queue.c recv.c reflection.c route.c rpc.c self_check.c
        send.c server.c unpack.c
        ${descriptors}.c
        interpose/accept_guard.c interpose/accept_queue.c interpose/bind_family.c
        interpose/connect_options.c interpose/epoll_rearm.c interpose/preauth_guard.c
        interpose/bio_pair.c interpose/header_guard.c interpose/header_meter.c
        interpose/tls_hooks.c
    LINK nl_rpc_codes
    PRIVATE_LINK nl_rpc_proto nl_grpc_compat nl::nghttp2 nl::ssl nl::zlib Threads::Threads)

# It needs the kernel's <linux/tcp.h>, which conflicts with the header that <uv.h> includes.
set_source_files_properties(interpose/connect_options.c PROPERTIES SKIP_PRECOMPILE_HEADERS ON)

# For nl_http, which must not pull in the other overrides.
nl_library(nl_epoll_batch SOURCES interpose/epoll_batch.c)

nl_library(nl_rpc_once SOURCES once.c LINK nl_rpc_codes PRIVATE_LINK nl_grpc_compat)

# server.c refers to accept_guard.c, so the guard is in every executable with a server; this name
# is for those who want to say so.
add_library(nl_accept_guard INTERFACE)
target_link_libraries(nl_accept_guard INTERFACE nl_rpc)
