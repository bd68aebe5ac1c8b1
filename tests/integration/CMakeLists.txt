# The alerts as text, without a cluster.
set(prometheus ${PROJECT_SOURCE_DIR}/deploy/prometheus)
nl_test(prometheus_check_rules COMMAND promtool check rules ${prometheus}/nodelink.rules.yml
    LABELS style)
nl_test(prometheus_test_rules COMMAND promtool test rules ${prometheus}/nodelink.rules.test.yml
    LABELS style)

# support/loop_probe.py compiles it without sanitizers. This target is for the linter.
add_library(loop_probe MODULE EXCLUDE_FROM_ALL load/loop_probe.c)

# One ctest entry per file. Its name omits the folder, so file names must be unique.
file(GLOB files CONFIGURE_DEPENDS RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} */test_*.py)
foreach(file IN LISTS files)
    string(REGEX REPLACE "^.*/test_(.*)\\.py$" "\\1" short ${file})
    set(labels integration)
    # The release build has no fail points, so CI runs these under ASan.
    if(short MATCHES "^(apply_atomic|crash_matrix|notify_failover|uploads_kept)$")
        set(labels failpoints)
    endif()
    # Sanitizers would add nothing to these, and do not work in static programs.
    if(short MATCHES "^(agent_upgrade|alerts|build|docs|package|manual|static|docker_static)$"
       OR short MATCHES "^(first_year|docker_compose|dockerfile|site|uninitialized|bench_limits)$")
        list(APPEND labels release_only)
    endif()
    set(parts "")
    if(short STREQUAL "manual")
        set(parts PARTS 3)
    elseif(short STREQUAL "crash_matrix")
        set(parts PARTS 4)
    endif()
    nl_pytest(integration_${short} FILES ${file} ${parts} LABELS ${labels})
    if(short STREQUAL "manual")  # waits for many new clusters
        set_tests_properties(integration_manual PROPERTIES TIMEOUT 2400)
    endif()
    if(short STREQUAL "agent_upgrade")  # every restore waits for its time limit
        set_tests_properties(integration_agent_upgrade PROPERTIES TIMEOUT 2400)
    endif()
    if(short STREQUAL "first_year")  # may have to build a released commit first
        set_tests_properties(integration_first_year PROPERTIES TIMEOUT 3600)
    endif()
    if(short STREQUAL "docker_compose")  # links the static programs, and starts several clusters
        set_tests_properties(integration_docker_compose PROPERTIES TIMEOUT 2400)
    endif()
    if(short MATCHES "^(build|dockerfile)$")  # compile the whole product beside the other tests
        set_tests_properties(integration_${short} PROPERTIES TIMEOUT 3600 PROCESSORS 3)
    endif()
    if(short STREQUAL "storms")  # beside other tests, handshakes time out and are repeated
        set_tests_properties(integration_storms PROPERTIES RUN_SERIAL ON)
    endif()
    if(short MATCHES "^(fleet|rollouts)$" AND NL_SANITIZE)  # 50 or more agents starve other tests
        set_tests_properties(integration_${short} PROPERTIES RUN_SERIAL ON)
    endif()
    if(short MATCHES "^docker")  # each starts an engine
        set_tests_properties(integration_${short} PROPERTIES RESOURCE_LOCK docker)
    endif()
endforeach()
