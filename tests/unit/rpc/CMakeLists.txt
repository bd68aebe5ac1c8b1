nl_proto_library(nl_test_echo ROOT . PROTOS echo.proto)

nl_library(nl_test_rpc SOURCES fixture.c LINK nl_rpc nl_test_echo nl::cmocka)
target_compile_definitions(nl_test_rpc
    PRIVATE RPC_TEST_SERVER="${CMAKE_BINARY_DIR}/tests/rpc_test_server")

nl_executable(rpc_test_server SOURCES test_server.c LINK nl_test_rpc nl_proto)
nl_executable(bench_rpc SOURCES bench_rpc.c LINK nl_test_rpc)
set_target_properties(rpc_test_server bench_rpc
    PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests)

nl_unit_test(test_rpc_calls SOURCES test_calls.c LINK nl_test_rpc TIMEOUT 180)
nl_test(test_rpc_calls_many_pollers COMMAND test_rpc_calls TIMEOUT 180 LABELS unit
    ENV RPC_TEST_POLLERS=4)
nl_unit_test(test_rpc_stream_limits SOURCES test_stream_limits.c LINK nl_test_rpc)
foreach(name test_rpc_calls test_rpc_stream_limits)
    nl_test(${name}_callbacks COMMAND ${name} TIMEOUT 180 LABELS unit ENV RPC_TEST_CALLBACKS=1)
endforeach()
nl_unit_test(test_rpc_queues SOURCES test_queues.c LINK nl_test_rpc TIMEOUT 180)
target_link_options(test_rpc_queues PRIVATE
    LINKER:--wrap=grpc_completion_queue_create_for_callback,--wrap=grpc_completion_queue_destroy
    LINKER:--wrap=grpc_server_request_call)
nl_unit_test(test_rpc_heartbeats SOURCES test_heartbeats.c LINK nl_test_rpc)
nl_unit_test(test_rpc_retire SOURCES test_retire.c LINK nl_test_rpc)
nl_unit_test(test_rpc_library SOURCES test_library.c LINK nl_test_rpc nl_grpc_compat)
nl_unit_test(test_rpc_unpack SOURCES test_unpack.c LINK nl_test_rpc)
nl_unit_test(test_rpc_strangers SOURCES test_strangers.c LINK nl_test_rpc)
nl_unit_test(test_rpc_header_meter SOURCES test_header_meter.c LINK nl_test_rpc nl::nghttp2)
nl_unit_test(test_rpc_interpose SOURCES test_interpose.c LINK nl_test_rpc nl_http)
nl_unit_test(test_rpc_tls SOURCES test_tls.c LINK nl_test_rpc)
target_compile_definitions(test_rpc_tls
    PRIVATE MAKE_CERTS="${CMAKE_CURRENT_SOURCE_DIR}/make-certs")

# ThreadSanitizer, with the options of these tests, reports a race of ours.
if(NL_SANITIZE STREQUAL "thread")
    nl_unit_test(test_rpc_race SOURCES test_race.c LINK Threads::Threads)
    set_tests_properties(test_rpc_race
        PROPERTIES PASS_REGULAR_EXPRESSION "WARNING: ThreadSanitizer: data race")
endif()

# These start rpc_test_server.
nl_unit_test(test_rpc_accept SOURCES test_accept.c LINK nl_test_rpc)
nl_unit_test(test_rpc_stop SOURCES test_stop.c LINK nl_test_rpc TIMEOUT 180)
add_dependencies(test_rpc_accept rpc_test_server)
add_dependencies(test_rpc_stop rpc_test_server)
nl_test(rpc_stock_client
    COMMAND ${NL_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/test_stock_client.py
        $<TARGET_FILE:rpc_test_server> ${PROJECT_SOURCE_DIR}/proto ${CMAKE_CURRENT_SOURCE_DIR}
    LABELS unit)
