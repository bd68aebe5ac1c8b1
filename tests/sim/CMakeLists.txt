# What the simulation puts in place of the real thing; wrap.h declares each.
set(wrapped
    nl_clock_mono_us nl_clock_mono_ms nl_clock_wall_ms nl_random_bytes nl_log
    uv_now uv_metrics_idle_time uv_loop_configure uv_timer_init uv_timer_start uv_timer_stop
    uv_prepare_init uv_prepare_start uv_idle_init uv_idle_start uv_close uv_queue_work
    uv_fs_statfs uv_fs_req_cleanup
    raft_uv_init raft_uv_close raft_uv_set_auto_recovery raft_uv_set_connect_retry_delay
    raft_uv_set_disk_retry raft_uv_set_tracer
    nl_mark_open nl_mark_close nl_mark_raise nl_mark_cut_begin nl_mark_cut_end
    nl_mark_install_begin nl_mark_install_end
    nl_data_dir_open nl_data_dir_ready nl_data_dir_boot nl_data_dir_count_boot nl_data_dir_close
    nl_data_dir_removed nl_data_dir_join nl_directories_read nl_directories_write
    nl_fs_free_bytes
    nl_segments_last nl_segments_finish_install
    nl_transport_new nl_transport_set_members nl_transport_raft nl_transport_free nl_transport_abandon
    nl_transport_probe nl_elect_disconnected nl_elect_round_trip_ms
    raft_init nl_state_apply nl_state_swap nl_raft_append nl_run_is_paced
    membershipCanChangeConfiguration nl_raft_leads_firmly
    nl_rpc_channel_new nl_rpc_channel_free nl_rpc_channel_reset_backoff nl_rpc_call_start
    nl_rpc_call_send nl_rpc_call_cancel nl_rpc_call_finish nl_rpc_call_ref nl_rpc_call_unref
    nl_rpc_call_set_handler nl_rpc_call_metadata nl_rpc_call_method nl_rpc_call_peer nl_rpc_call_known
    nl_rpc_call_peer_is_client_only nl_rpc_call_set_reason)

nl_executable(sim
    SOURCES agent_faults.c agents.c check.c clients.c conf.c disk.c
        faults.c files.c
        history.c host.c link.c loop.c main.c members.c node.c nursing.c plant.c random.c raft_net.c
        rpc.c scenario.c session.c settings.c socket.c stats.c stream.c truth.c work.c world.c
        commands.c operator/check_config.c operator/check_rollouts.c operator/check_runs.c
        operator/defects.c operator/generate_jobs.c
        operator/generate_access.c operator/generate_config.c operator/generate_hosts.c
        operator/generate_runs.c operator/operator.c operator/scheduler.c
        scenarios/agents.c scenarios/election.c scenarios/members.c scenarios/outages.c
        ../unit/state/generate.c
    LINK nl_server nl_link_core nl_supervisor nl_cluster nl_raft_node nl_state nl_rpc nl_base
        nl_state_check nl::raft nl::xxhash nl::uv)
set_target_properties(sim PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests/sim)
list(TRANSFORM wrapped PREPEND "-Wl,--wrap=")
target_link_options(sim PRIVATE ${wrapped})

# More seeds add interleavings but little code coverage, so sanitizers run each scenario only once.
nl_test(sim_seeds COMMAND sim --seed 1 --count 10 --jobs 2 --quiet TIMEOUT 600 LABELS sim)
nl_test(sim_more_seeds COMMAND sim --seed 11 --count 32 --jobs 2 --quiet
    TIMEOUT 600 LABELS sim)
nl_test(sim_found_before COMMAND sim --seeds-file ${CMAKE_CURRENT_SOURCE_DIR}/seeds.txt
    TIMEOUT 600 LABELS sim)
nl_test(sim_same_trace COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/same-trace $<TARGET_FILE:sim>
    101 5 TIMEOUT 300 LABELS sim release_only)
nl_test(sim_same_settings COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/same-settings $<TARGET_FILE:sim>
    $<TARGET_FILE:nodelinkd> LABELS sim release_only)
foreach(name IN ITEMS figure-8 install-and-kill all-off hand-over newer-snapshot late-snapshot
    wrong-clock slow-commits late-registration late-and-past-deadline late-and-cancelled lost-journal
    cancel-unheard lost-disk unheard-joiner moved-unheard half-joined withdrawn-move
    withdrawn-removal standby-takeover standby-lost short-outages long-outage)
    nl_test(sim_scenario_${name} COMMAND sim --scenario ${name} --seed 1 --count 1 --quiet
        TIMEOUT 300 LABELS sim)
    nl_test(sim_scenario_${name}_more COMMAND sim --scenario ${name} --seed 2 --count 2 --quiet
        TIMEOUT 300 LABELS sim release_only)
endforeach()

# Elections, with three and five nodes. Each scenario fails when its safeguard is removed.
foreach(pair IN ITEMS killed-leader:no-early-election killed-leader-slow-disks:no-early-election
        far-nodes:fixed-stagger lone-follower:no-pre-vote reset-leader:no-probe
        flapping-leader:no-cooldown)
    string(REPLACE ":" ";" pair ${pair})
    list(GET pair 0 name)
    list(GET pair 1 plant)
    nl_test(sim_scenario_${name} COMMAND sim --scenario ${name} --seed 1 --count 1 --quiet
        TIMEOUT 300 LABELS sim)
    nl_test(sim_scenario_${name}_5 COMMAND sim --scenario ${name} --nodes 5 --seed 1
        --count 3 --quiet TIMEOUT 300 LABELS sim release_only)
    nl_test(sim_${name}_finds_${plant} COMMAND sim --plant ${plant} --scenario ${name}
        --seed 1 --count 1 --expect-failure --quiet LABELS sim release_only)
endforeach()

# The checks can fail: each planted defect is found. Those of the consensus need no agents.
foreach(plant IN ITEMS ack-early no-dedup lose-synced sync-early no-vote no-term
        stale-read commit-back)
    nl_test(sim_finds_${plant} COMMAND sim --plant ${plant} --seed 1 --count 200 --jobs 2
        --agents no --members no --expect-failure --quiet
        TIMEOUT 600 LABELS sim release_only)
endforeach()
nl_test(sim_finds_join-at-once COMMAND sim --plant join-at-once --seed 1 --count 200 --jobs 2
    --agents no --members yes --expect-failure --quiet TIMEOUT 600 LABELS sim release_only)
nl_test(sim_late-registration_finds_hello-verdict COMMAND sim --plant hello-verdict
    --scenario late-registration --seed 1 --count 1 --expect-failure --quiet
    LABELS sim release_only)
nl_test(sim_figure-8_finds_count-replicas COMMAND sim --plant count-replicas --scenario figure-8
    --seed 1 --count 1 --expect-failure --quiet LABELS sim release_only)

# Every Raft command type has a generator and takes effect, and the operator's checks can fail.
nl_test(sim_generators COMMAND sim --check-generators LABELS sim)
nl_test(sim_all_commands COMMAND sim --seed 101 --count 40 --require-coverage --quiet
    TIMEOUT 600 LABELS sim release_only)
foreach(plant IN ITEMS no-parallel-limit fire-twice partial-batch extra-join no-pick no-before
        skip-step)
    nl_test(sim_finds_${plant} COMMAND sim --plant ${plant} --operator yes --seed 1 --count 12
        --expect-failure --quiet TIMEOUT 600 LABELS sim release_only)
endforeach()
