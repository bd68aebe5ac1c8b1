# The command of the runs, beside the programs that it is given to.
nl_executable(jepsen_task SOURCES task.c LINK nl::ssl)
nl_carry_libraries(jepsen_task)  # it is started thousands of times
set_target_properties(jepsen_task PROPERTIES
    RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests)
# Shifts the clocks of nodes.
add_library(jepsen_clock MODULE clock.c)
target_link_libraries(jepsen_clock PRIVATE ${CMAKE_DL_LIBS} $<BUILD_INTERFACE:nl_warnings>)
set_target_properties(jepsen_clock PROPERTIES
    PREFIX "" LIBRARY_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests)

add_dependencies(system_tests jepsen_task jepsen_clock)

set(env "NL_BIN=${CMAKE_BINARY_DIR}/bin;NL_SANITIZE=${NL_SANITIZE};PYTHONDONTWRITEBYTECODE=1")
nl_pytest(jepsen_checkers
    FILES test_checkers.py test_round_checkers.py test_pick_checker.py test_deploy_checker.py
        test_new_cluster.py test_soak_checkers.py
    TIMEOUT 120 LABELS jepsen release_only)
# Long enough for every kind of victim, with the default Raft timing. The only run without TLS.
nl_test(jepsen_kill_run
    COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/kill-run --minutes 1 --kill-every 8 --restart-after 3
        --plaintext --seed 1 --store ${CMAKE_BINARY_DIR}/jepsen-store
    TIMEOUT 600 LABELS jepsen ENV "${env}")
# All faults, each kind at least once. It runs beside compilers, hence NL_SLOW.
nl_test(jepsen_tasks_run
    COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/kill-run --tasks 240 --rate 10 --kill-every 5
        --restart-after 2 --seed 1 --store ${CMAKE_BINARY_DIR}/jepsen-store/tasks
    TIMEOUT 600 LABELS jepsen ENV "${env};NL_SLOW=3")
nl_test(jepsen_more_tasks_run
    COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/kill-run --tasks 600 --kill-every 5 --restart-after 2
        --seed 1 --store ${CMAKE_BINARY_DIR}/jepsen-store/more-tasks
    TIMEOUT 600 LABELS jepsen ENV "${env};NL_SLOW=3")
set(cells_at_once 2)
if(NL_SANITIZE)
    set(cells_at_once 1)  # two sanitized clusters with TLS overload two cores even without a fault
endif()
set(matrix_load "")
if(NL_SANITIZE STREQUAL "thread")
    set(matrix_load --rate 5)  # at the default rate, writes queue for seconds on two cores
endif()
# Faults between hosts, some of them; where no namespaces can be made it says why.
nl_test(jepsen_matrix
    COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/matrix --short --seed 1 --jobs ${cells_at_once}
        ${matrix_load} --store ${CMAKE_BINARY_DIR}/jepsen-store
    TIMEOUT 600 LABELS jepsen ENV "${env}")
# 100 agent processes share the machine with the nodes, hence NL_SLOW.
nl_test(jepsen_fleet_failover COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/fleet-failover
    TIMEOUT 1200 LABELS jepsen release_only ENV "${env};NL_SLOW=3")
# 1,000 due times of schedules with --pick 1, under host and node faults.
nl_test(jepsen_schedules_pick
    COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/schedules --pick --seed 1
        --store ${CMAKE_BINARY_DIR}/jepsen-store
    TIMEOUT 1200 LABELS jepsen release_only ENV "${env};NL_SLOW=3")
# Releases behind HAProxy while nodes are killed.
nl_test(jepsen_deployments
    COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/deployments --runs 20 --seed 1
        --store ${CMAKE_BINARY_DIR}/jepsen-store/deployments-short
    TIMEOUT 600 LABELS jepsen ENV "${env};NL_SLOW=3")
nl_test(jepsen_more_deployments
    COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/deployments --runs 170 --seed 2
        --store ${CMAKE_BINARY_DIR}/jepsen-store/deployments-long
    TIMEOUT 1200 LABELS jepsen release_only ENV "${env};NL_SLOW=3")
set_tests_properties(jepsen_matrix jepsen_fleet_failover jepsen_schedules_pick
    PROPERTIES SKIP_RETURN_CODE 77)
# These two check how long writes stall, so they get a core to themselves.
set_tests_properties(jepsen_kill_run jepsen_matrix PROPERTIES PROCESSORS 6)
