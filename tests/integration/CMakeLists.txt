# The alerts as text, without a cluster.
set(prometheus ${PROJECT_SOURCE_DIR}/deploy/prometheus)
nl_test(prometheus_check_rules COMMAND promtool check rules ${prometheus}/nodelink.rules.yml
    LABELS style)
nl_test(prometheus_test_rules COMMAND promtool test rules ${prometheus}/nodelink.rules.test.yml
    LABELS style)

# One ctest entry per file. They start whole clusters.
# What the default run of scripts/test has the sanitizers look at, too: hostile input and crashes.
# The others take long with them and add little; scripts/test --full runs them all the same.
set(sanitized agent_streams bad_input copy_many crash_matrix docker first_path http http_edges http_files submit_stream
    task_ends)
file(GLOB files CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/test_*.py)
foreach(file IN LISTS files)
    get_filename_component(name ${file} NAME_WE)
    string(REGEX REPLACE "^test_" "integration_" name ${name})
    nl_test(${name}
        COMMAND /usr/bin/python3 -m pytest -q -x -rs -p no:cacheprovider ${file}
        TIMEOUT 600
        LABELS integration
        ENV "NL_BIN=${CMAKE_BINARY_DIR}/bin;NL_SANITIZE=${NL_SANITIZE};NL_FAILPOINTS=${NL_FAILPOINTS};PYTHONDONTWRITEBYTECODE=1")
    string(REPLACE integration_ "" short ${name})
    if(short MATCHES "^docker")  # an engine each
        set_tests_properties(${name} PROPERTIES RESOURCE_LOCK docker PROCESSORS 2)
    elseif(short STREQUAL guards)  # strace slows what it looks at
        set_tests_properties(${name} PROPERTIES PROCESSORS 2)
    elseif(short STREQUAL strangers)  # how long others wait: a busy machine makes them wait, too
        set_tests_properties(${name} PROPERTIES RUN_SERIAL ON)
    endif()
    if(short MATCHES "^(alerts|package)$")  # what it shows does not depend on the build
        set_tests_properties(${name} PROPERTIES LABELS "integration;release_only")
    elseif(NL_SANITIZE AND NOT short IN_LIST sanitized)
        set_tests_properties(${name} PROPERTIES LABELS "integration;full")
    endif()
    # A file whose every test needs failpoints says so in a build without.
    set_tests_properties(${name} PROPERTIES SKIP_REGULAR_EXPRESSION "\n[0-9]+ skipped in")
endforeach()
