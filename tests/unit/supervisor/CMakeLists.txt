add_library(sup_harness STATIC harness.c)
target_link_libraries(sup_harness
    PUBLIC nl_supervisor nl::cmocka PRIVATE $<BUILD_INTERFACE:nl_warnings>)

nl_unit_test(test_supervisor_core LINK nl_supervisor
    SOURCES test_core.c test_core_time.c test_core_spool.c test_core_memory.c test_core_docker.c
        machine.c)
target_link_options(test_supervisor_core PRIVATE ${NL_WRAP_MALLOC})
nl_unit_test(test_supervisor_disk SOURCES test_disk.c LINK nl_supervisor)
nl_unit_test(test_supervisor_slept SOURCES test_slept.c LINK nl_supervisor)
nl_unit_test(test_supervisor_input SOURCES test_input.c LINK nl_supervisor)
nl_unit_test(test_supervisor_convert SOURCES test_convert.c LINK nl_supervisor)
nl_unit_test(test_supervisor_journal SOURCES test_journal.c LINK nl_supervisor)
nl_unit_test(test_supervisor_processes SOURCES test_processes.c LINK sup_harness TIMEOUT 300)
nl_unit_test(test_supervisor_groups SOURCES test_groups.c LINK sup_harness TIMEOUT 300)
nl_unit_test(test_supervisor_left SOURCES test_left.c LINK sup_harness TIMEOUT 300)
nl_unit_test(test_supervisor_recovery SOURCES test_recovery.c LINK sup_harness TIMEOUT 300)
nl_unit_test(test_supervisor_attach SOURCES test_attach.c LINK sup_harness TIMEOUT 300)
nl_unit_test(test_supervisor_secrets SOURCES test_secrets.c LINK nl_supervisor)
nl_unit_test(test_supervisor_secret_scan SOURCES test_secret_scan.c LINK nl_supervisor)
nl_unit_test(test_supervisor_sessions SOURCES test_sessions.c LINK sup_harness nl::jansson
    TIMEOUT 300)
nl_unit_test(test_supervisor_sync SOURCES test_sync.c LINK sup_harness TIMEOUT 300)
nl_unit_test(test_supervisor_exhausted SOURCES test_exhausted.c LINK sup_harness TIMEOUT 300)
target_link_options(test_supervisor_exhausted PRIVATE
    -Wl,--wrap=sup_child_start,--wrap=write,--wrap=nl_buf_append)
nl_unit_test(test_supervisor_leftovers SOURCES test_leftovers.c LINK nl_supervisor)
target_link_options(test_supervisor_leftovers PRIVATE -Wl,--wrap=sup_spawn)
