# nl_server: everything but main, so that tests link it.

# The web UI, which http/page.c embeds. The archives are for offline builds.
set(NL_XTERM_ARCHIVE "$ENV{NL_XTERM_ARCHIVE}" CACHE FILEPATH "@xterm/xterm")
set(NL_XTERM_UNICODE_ARCHIVE "$ENV{NL_XTERM_UNICODE_ARCHIVE}"
    CACHE FILEPATH "@xterm/addon-unicode11")
set(NL_ESBUILD_ARCHIVE "$ENV{NL_ESBUILD_ARCHIVE}" CACHE FILEPATH "@esbuild/linux-x64 or -arm64")
set(fetch_npm ${PROJECT_SOURCE_DIR}/scripts/fetch-npm)
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${fetch_npm})
execute_process(
    COMMAND ${CMAKE_COMMAND} -E env "NL_XTERM_ARCHIVE=${NL_XTERM_ARCHIVE}"
        "NL_XTERM_UNICODE_ARCHIVE=${NL_XTERM_UNICODE_ARCHIVE}"
        "NL_ESBUILD_ARCHIVE=${NL_ESBUILD_ARCHIVE}" ${fetch_npm}
    COMMAND_ERROR_IS_FATAL ANY)

set(npm ${PROJECT_SOURCE_DIR}/.deps/npm)
set(index_html ${CMAKE_CURRENT_BINARY_DIR}/index.html)
set(xterm_js ${CMAKE_CURRENT_BINARY_DIR}/xterm.js)
file(GLOB page_sources CONFIGURE_DEPENDS http/page/*.js http/page/*.css http/page/*.html)
add_custom_command(
    OUTPUT ${index_html}
    COMMAND ${CMAKE_COMMAND} -DESBUILD=${npm}/esbuild -DOUT=${index_html}
        -P ${CMAKE_CURRENT_SOURCE_DIR}/http/bundle-page.cmake
    DEPENDS ${npm}/stamp http/bundle-page.cmake ${page_sources}
    VERBATIM)
add_custom_command(
    OUTPUT ${xterm_js}
    COMMAND ${NL_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/http/bundle-xterm ${npm} ${xterm_js}
    DEPENDS ${npm}/stamp http/bundle-xterm
    VERBATIM)
set_source_files_properties(http/page.c PROPERTIES
    COMPILE_OPTIONS --embed-dir=${CMAKE_CURRENT_BINARY_DIR}
    OBJECT_DEPENDS "${index_html};${xterm_js}")

nl_library(nl_server
    FOLDERS base auth setup jobs jobs/mistakes jobs/search agents output node uploads notify control control/config control/notify
        control/forward control/run_watch control/runs login http http/gather http/monitoring
    SOURCES dev.c notify.c program.c server.c server_stop.c tls_reload.c
    LINK nl_cluster nl_state nl_rpc nl_http nl_json nl_health nl_contexts nl_tree nl_trace nl_mistakes nl_selector nl_base nl_docker_rules nl_proto nl::uv nl::xxhash
    PRIVATE_LINK nl::curl nl::glib nl::zlib)

nl_executable(nodelinkd SOURCES main.c LINK nl_server nl_accept_guard)
nl_static_program(nodelinkd HTTP_SERVER NODE)
install(TARGETS nodelinkd RUNTIME COMPONENT nodelinkd)
