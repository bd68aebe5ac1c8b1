# Each target has its seeds and findings in corpus/<name>.
if(EXISTS ${CMAKE_CURRENT_SOURCE_DIR}/fuzz_rpc_unpack.c)
    nl_fuzz_target(fuzz_rpc_unpack SOURCES fuzz_rpc_unpack.c LINK nl_rpc nl_proto
        CORPUS corpus/rpc_unpack)
endif()
if(EXISTS ${CMAKE_CURRENT_SOURCE_DIR}/fuzz_raft_frame.c)
    nl_fuzz_target(fuzz_raft_frame SOURCES fuzz_raft_frame.c LINK nl_raft_node nl_base
        CORPUS corpus/raft_frame)
endif()
if(TARGET nl_state)
    nl_fuzz_target(fuzz_state_apply SOURCES fuzz_state_apply.c LINK nl_state_check nl_base
        CORPUS corpus/state_apply)
    nl_fuzz_target(fuzz_state_restore SOURCES fuzz_state_restore.c LINK nl_state_check nl_base
        CORPUS corpus/state_restore)
endif()
if(TARGET nl_supervisor)
    nl_fuzz_target(fuzz_supervisor_frame SOURCES fuzz_supervisor_frame.c LINK nl_supervisor
        CORPUS corpus/supervisor_frame)
    nl_fuzz_target(fuzz_journal SOURCES fuzz_journal.c LINK nl_supervisor
        CORPUS corpus/journal)
endif()
if(TARGET nl_selector)
    nl_fuzz_target(fuzz_choose SOURCES fuzz_choose.c LINK nl_selector CORPUS corpus/choose)
endif()
if(TARGET nl_tools)
    nl_fuzz_target(fuzz_hosts SOURCES fuzz_hosts.c LINK nl_tools CORPUS corpus/hosts)
    nl_fuzz_target(fuzz_apply_files SOURCES fuzz_apply_files.c LINK nl_tools
        CORPUS corpus/apply_files)
    nl_fuzz_target(fuzz_crontab SOURCES fuzz_crontab.c LINK nl_tools CORPUS corpus/crontab)
endif()
nl_fuzz_target(fuzz_header_meter SOURCES fuzz_header_meter.c LINK nl_rpc nl::nghttp2
    CORPUS corpus/header_meter)
nl_fuzz_target(fuzz_command SOURCES fuzz_command.c LINK nl_mistakes CORPUS corpus/command)
nl_fuzz_target(fuzz_env_file SOURCES fuzz_env_file.c LINK nl_base CORPUS corpus/env_file)
nl_fuzz_target(fuzz_mux SOURCES fuzz_mux.c LINK nl_mux CORPUS corpus/mux)
if(TARGET nl_tree)
    nl_fuzz_target(fuzz_tree SOURCES fuzz_tree.c tree_stream.c LINK nl_tree nl_base
        CORPUS corpus/tree)
    nl_fuzz_target(fuzz_plain SOURCES fuzz_plain.c tree_stream.c LINK nl_tree nl_base
        CORPUS corpus/plain)
endif()
if(TARGET nl_docker_op)
    nl_fuzz_target(fuzz_docker SOURCES fuzz_docker.c LINK nl_docker_op nl_base
        CORPUS corpus/docker)
endif()
if(TARGET nl_http)
    nl_fuzz_target(fuzz_http_target SOURCES fuzz_http_target.c LINK nl_http nl_base
        nl::microhttpd CORPUS corpus/http_target)
endif()
if(TARGET nl_server)
    nl_fuzz_target(fuzz_text SOURCES fuzz_text.c LINK nl_server nl_tools CORPUS corpus/text)
    nl_fuzz_target(fuzz_audit_file SOURCES fuzz_audit_file.c LINK nl_server
        CORPUS corpus/audit_file)
    nl_fuzz_target(fuzz_jwt SOURCES fuzz_jwt.c LINK nl_server CORPUS corpus/jwt)
    nl_fuzz_target(fuzz_http_spec SOURCES fuzz_http_spec.c LINK nl_server CORPUS corpus/http_spec)
    nl_fuzz_target(fuzz_agent_stream SOURCES fuzz_agent_stream.c LINK nl_session_rig
        CORPUS corpus/agent_stream)
endif()

# Handlers without gRPC. The linker prefers the functions in fake_*.c and in the target's own file
# to those in the libraries.
if(TARGET nl_server)
    set(node node.c fake_call.c fake_cluster.c fake_loop.c fake_network.c)
    nl_fuzz_target(fuzz_control SOURCES fuzz_control.c ${node} LINK nl_server nl::jansson
        nl_state_check CORPUS corpus/control)
    nl_fuzz_target(fuzz_streams SOURCES fuzz_streams.c stream_checks.c ${node}
        LINK nl_server nl::jansson nl_state_check CORPUS corpus/streams)
    nl_fuzz_target(fuzz_config SOURCES fuzz_config.c LINK nl_server nl_link CORPUS corpus/config)
endif()
if(TARGET nl_cluster)
    nl_fuzz_target(fuzz_peer SOURCES fuzz_peer.c fake_call.c LINK nl_cluster CORPUS corpus/peer)
    nl_fuzz_target(fuzz_handshake
        SOURCES fuzz_handshake.c LINK nl_raft_node nl_base CORPUS corpus/handshake)
endif()
if(TARGET nl_link_core)
    nl_fuzz_target(fuzz_link
        SOURCES fuzz_link.c ${PROJECT_SOURCE_DIR}/tests/unit/link/fixture.c
            ${PROJECT_SOURCE_DIR}/common/rpc/unpack.c
        LINK nl_link_core nl_proto nl_base nl::cmocka CORPUS corpus/link)
endif()
