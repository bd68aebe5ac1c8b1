# One ctest entry per file.
file(GLOB files CONFIGURE_DEPENDS RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} *.test.mjs)
list(REMOVE_ITEM files main_path.test.mjs)
foreach(file IN LISTS files)
    string(REPLACE ".test.mjs" "" name ${file})
    nl_test(browser_${name} COMMAND ${PROJECT_SOURCE_DIR}/scripts/test-browser ${name}
        TIMEOUT 900 LABELS browser release_only
        ENV NL_BIN=${CMAKE_BINARY_DIR}/bin PYTHONDONTWRITEBYTECODE=1)
endforeach()

foreach(proxy IN ITEMS nginx haproxy tcp)
    nl_test(browser_behind_${proxy} COMMAND ${PROJECT_SOURCE_DIR}/scripts/test-browser main_path
        TIMEOUT 900 LABELS browser release_only
        ENV NL_BIN=${CMAKE_BINARY_DIR}/bin PYTHONDONTWRITEBYTECODE=1 NL_PROXY=${proxy})
    set_tests_properties(browser_behind_${proxy} PROPERTIES SKIP_RETURN_CODE 77)
endforeach()
