nl_unit_test(test_link_parts SOURCES test_parts.c LINK nl_link_core)
nl_unit_test(test_link_core SOURCES test_core.c fixture.c LINK nl_link_core)
nl_unit_test(test_link_rounds SOURCES test_rounds.c fixture.c LINK nl_link_core)
nl_unit_test(test_link_drain SOURCES test_drain.c fixture.c LINK nl_link_core)
nl_unit_test(test_link_members SOURCES test_members.c fixture.c LINK nl_link)
nl_unit_test(test_link_silence SOURCES test_silence.c fixture.c LINK nl_link_core)
nl_unit_test(test_link_input SOURCES test_input.c fixture.c LINK nl_link_core)
nl_unit_test(test_link_attach SOURCES test_attach.c fixture.c LINK nl_link_core)
nl_unit_test(test_link_limits SOURCES test_limits.c fixture.c LINK nl_link_core)
target_link_options(test_link_limits PRIVATE ${NL_WRAP_MALLOC})
nl_unit_test(test_link_output SOURCES test_output.c fixture.c LINK nl_link_core)
nl_unit_test(test_link_tail SOURCES test_tail.c LINK nl_link)
nl_unit_test(test_link_state_dir SOURCES test_state_dir.c LINK nl_link)
nl_unit_test(test_link_fleet SOURCES test_fleet.c fixture.c LINK nl_link_core TIMEOUT 180)

# The program itself, against servers written in Python.
if(TARGET nodelink-agent)
    nl_test(link_agent
        COMMAND ${NL_PYTHON} -m pytest -q -x -p no:cacheprovider
            ${CMAKE_CURRENT_SOURCE_DIR}/test_agent.py
            ${CMAKE_CURRENT_SOURCE_DIR}/test_names.py
            ${CMAKE_CURRENT_SOURCE_DIR}/test_versions.py
        TIMEOUT 600
        ENV NL_BIN=${CMAKE_BINARY_DIR}/bin NL_SANITIZE=${NL_SANITIZE} PYTHONDONTWRITEBYTECODE=1)
endif()
