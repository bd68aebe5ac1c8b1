nl_unit_test(test_session_core SOURCES test_session_core.c session_rig.c
    LINK nl_server nl_state_fixture)
nl_unit_test(test_session_cases SOURCES test_session_cases.c session_rig.c
    LINK nl_server nl_state_fixture)
nl_unit_test(test_session_input SOURCES test_session_input.c session_rig.c
    LINK nl_server nl_state_fixture)
nl_unit_test(test_session_messages SOURCES test_session_messages.c session_rig.c
    LINK nl_server nl_state_fixture)
nl_unit_test(test_session_servers SOURCES test_session_servers.c session_rig.c
    LINK nl_server nl_state_fixture)
nl_unit_test(test_session_doubt SOURCES test_session_doubt.c session_rig.c
    LINK nl_server nl_state_fixture)
target_link_options(test_session_doubt PRIVATE ${NL_WRAP_MALLOC})
nl_unit_test(test_session_retry SOURCES test_session_retry.c session_rig.c
    LINK nl_server nl_state_fixture)
nl_unit_test(test_session_silence SOURCES test_session_silence.c session_rig.c
    LINK nl_server nl_state_fixture)
nl_unit_test(test_session_standby SOURCES test_session_standby.c session_rig.c
    LINK nl_server nl_state_fixture)
nl_unit_test(test_low_memory SOURCES test_low_memory.c LINK nl_server)
nl_unit_test(test_balance_core SOURCES test_balance_core.c LINK nl_server)
nl_unit_test(test_busy_day SOURCES test_busy_day.c LINK nl_server nl_state_fixture
    TIMEOUT 600 LABELS full release_only)
nl_unit_test(test_housekeeping SOURCES test_housekeeping.c LINK nl_server nl_state_fixture)
nl_unit_test(test_sharing SOURCES test_sharing.c LINK nl_server nl_state_fixture)
nl_unit_test(test_watch_core SOURCES test_watch_core.c LINK nl_server)
nl_unit_test(test_ends_core SOURCES test_ends_core.c LINK nl_server)
nl_unit_test(test_settings SOURCES test_settings.c LINK nl_server)
nl_unit_test(test_saved_job SOURCES test_saved_job.c LINK nl_server)
nl_unit_test(test_cron SOURCES test_cron.c LINK nl_server)
nl_unit_test(test_jwt SOURCES test_jwt.c LINK nl_server nl::ssl)
nl_unit_test(test_auth_limit SOURCES test_auth_limit.c LINK nl_server)
nl_unit_test(test_rates SOURCES test_rates.c LINK nl_server)
nl_unit_test(test_window SOURCES test_window.c LINK nl_server)
nl_unit_test(test_cursor SOURCES test_cursor.c LINK nl_server)
nl_unit_test(test_stock SOURCES test_stock.c LINK nl_server)
nl_unit_test(test_serving SOURCES test_serving.c LINK nl_server)
nl_unit_test(test_scans SOURCES test_scans.c LINK nl_server)
nl_unit_test(test_sessions SOURCES test_sessions.c LINK nl_server)
