# The tests of cluster/state once more, on a variant of it that can do the wrong thing. Only the
# builds with fail points have it: the defects of the server are fail points.
if(NL_FAILPOINTS)
    get_target_property(state_sources nl_state SOURCES)
    list(TRANSFORM state_sources PREPEND ${PROJECT_SOURCE_DIR}/cluster/state/)
    nl_library(nl_state_planted SOURCES ${state_sources} planted.c ../unit/state/check.c
        LINK nl_proto PRIVATE_LINK nl_selector nl_messages nl_base nl::xxhash)
    target_compile_definitions(nl_state_planted PRIVATE NL_PLANTED)
    foreach(name IN ITEMS promises dedup schedules run_model host_model rollout_model run_recovery)
        nl_executable(planted_state_${name}
            SOURCES ../unit/state/test_${name}.c ../unit/state/fixture.c ../unit/state/generate.c
                ../unit/state/run_fixture.c
            LINK nl_state_planted nl_base nl::cmocka)
        set_target_properties(planted_state_${name} PROPERTIES
            RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests)
    endforeach()
    target_link_options(planted_state_run_model PRIVATE LINKER:--wrap=nl_run_is_paced)
    # nl_server has the planner. It comes last, so that the linker prefers the planted state machine.
    foreach(part IN ITEMS balancer definitions hosts observer service waiters)
        target_sources(planted_state_rollout_model PRIVATE ../unit/state/rollout_${part}.c)
    endforeach()
    target_sources(planted_state_rollout_model PRIVATE
        ${PROJECT_SOURCE_DIR}/server/jobs/newer_runs.c)
    target_compile_definitions(planted_state_rollout_model PRIVATE NL_PLANTED)
    target_link_libraries(planted_state_rollout_model PRIVATE nl_server nl::glib)
endif()

nl_test(planted COMMAND ${NL_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/planted.py
    TIMEOUT 1200
    LABELS integration
    ENV "NL_BIN=${CMAKE_BINARY_DIR}/bin;NL_SANITIZE=${NL_SANITIZE}"
        "NL_FAILPOINTS=${NL_FAILPOINTS};PYTHONDONTWRITEBYTECODE=1")
set_tests_properties(planted PROPERTIES SKIP_RETURN_CODE 77)
