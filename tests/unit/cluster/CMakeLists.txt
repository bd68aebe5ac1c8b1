nl_library(nl_test_cluster SOURCES fixture.c certs.c segment_file.c LINK nl_cluster nl::cmocka
    PRIVATE_LINK nl_state_check nl::ssl)

nl_unit_test(test_frame SOURCES test_frame.c LINK nl_raft_node)
nl_unit_test(test_members SOURCES test_members.c LINK nl_raft_node)
nl_unit_test(test_propose_core SOURCES test_propose_core.c LINK nl_cluster)
nl_unit_test(test_loop_lag SOURCES test_loop_lag.c LINK nl_cluster)
nl_unit_test(test_load SOURCES test_load.c LINK nl_cluster)
target_link_options(test_load PRIVATE
    -Wl,--wrap=nl_raft_seen_ms,--wrap=nl_raft_member_role,--wrap=nl_raft_host_acknowledges
    -Wl,--wrap=nl_state_counts)
nl_unit_test(test_clock SOURCES test_clock.c LINK nl_cluster)
target_link_options(test_clock PRIVATE
    -Wl,--wrap=nl_clock_mono_ms,--wrap=nl_clock_wall_ms,--wrap=nl_state_clock_ms)
nl_unit_test(test_handshake SOURCES test_handshake.c LINK nl_test_cluster nl::raft)
nl_unit_test(test_tls_session SOURCES test_tls_session.c LINK nl_test_cluster nl::ssl TIMEOUT 180)
nl_unit_test(test_tls_pump SOURCES test_tls_pump.c LINK nl_test_cluster nl::raft TIMEOUT 180)
nl_unit_test(test_tls_cluster SOURCES test_tls_cluster.c LINK nl_test_cluster nl::ssl TIMEOUT 120)
nl_unit_test(test_guard_send SOURCES test_guard_send.c LINK nl_raft_node nl::raft)
nl_unit_test(test_guard_recv SOURCES test_guard_recv.c guarded_server.c LINK nl_raft_node nl::raft)
nl_unit_test(test_elect SOURCES election/test_elect.c guarded_server.c LINK nl_raft_node nl::raft)
nl_unit_test(test_probe SOURCES election/test_probe.c LINK nl_raft_node)
nl_unit_test(test_guard_disk SOURCES test_guard_disk.c LINK nl_raft_node nl::raft)
target_link_options(test_guard_disk PRIVATE -Wl,--wrap=nl_clock_mono_ms)
nl_unit_test(test_side SOURCES test_side.c LINK nl_raft_node nl::raft)
nl_unit_test(test_link_side SOURCES test_link_side.c LINK nl_test_cluster nl_raft_node)
nl_unit_test(test_addresses SOURCES test_addresses.c LINK nl_test_cluster)
nl_unit_test(test_other_place SOURCES test_other_place.c LINK nl_test_cluster nl_raft_node nl::raft)
nl_unit_test(test_peer_calls SOURCES test_peer_calls.c LINK nl_test_cluster nl_raft_node)
nl_unit_test(test_background SOURCES test_background.c LINK nl_raft_node)
target_link_options(test_background PRIVATE ${NL_WRAP_MALLOC})
nl_unit_test(test_segments SOURCES test_segments.c segment_file.c LINK nl_raft_node)
nl_unit_test(test_install_crash SOURCES test_install_crash.c LINK nl_test_cluster TIMEOUT 300)
target_link_options(test_install_crash PRIVATE -Wl,--wrap=UvFsRemoveFile)
nl_unit_test(test_append SOURCES test_append.c LINK nl_test_cluster nl_raft_node)
target_link_options(test_append PRIVATE
    -Wl,--wrap=nl_frame_add,--wrap=nl_raft_append,--wrap=nl_append_remote)
nl_unit_test(test_open SOURCES test_open.c LINK nl_test_cluster)
nl_unit_test(test_cluster SOURCES test_cluster.c LINK nl_test_cluster TIMEOUT 180)
nl_unit_test(test_snapshot_timing SOURCES test_snapshot_timing.c LINK nl_test_cluster nl::raft
    TIMEOUT 120)
target_link_options(test_snapshot_timing PRIVATE
    -Wl,--wrap=nl_fsm_snapshot_write,--wrap=nl_fsm_snapshot_load,--wrap=nl_catch_up_needs_log)
nl_unit_test(test_lead SOURCES test_lead.c LINK nl_test_cluster nl_raft_node TIMEOUT 120)
nl_unit_test(test_lead_choice SOURCES test_lead_choice.c LINK nl_cluster)
target_link_options(test_lead_choice PRIVATE
    -Wl,--wrap=nl_clock_mono_ms,--wrap=nl_fs_free_bytes,--wrap=nl_raft_seen_ms
    -Wl,--wrap=nl_raft_member_role,--wrap=nl_raft_match,--wrap=nl_raft_transfer
    -Wl,--wrap=nl_raft_hold_back,--wrap=nl_raft_behind_ms,--wrap=nl_raft_take_over
    -Wl,--wrap=nl_raft_ping_answered)
nl_unit_test(test_change SOURCES test_change.c LINK nl_test_cluster nl_raft_node nl::raft TIMEOUT 180)
nl_unit_test(test_recover SOURCES test_recover.c LINK nl_test_cluster TIMEOUT 180)
target_link_options(test_recover PRIVATE -Wl,--wrap=rename,--wrap=renameat)
nl_unit_test(test_restore SOURCES test_restore.c LINK nl_state_fixture nl_cluster nl_raft_node)
nl_unit_test(test_fail_stop SOURCES test_fail_stop.c LINK nl_test_cluster TIMEOUT 120)
set_tests_properties(test_fail_stop PROPERTIES SKIP_RETURN_CODE 77)
