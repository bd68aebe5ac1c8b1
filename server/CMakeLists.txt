# nl_server: everything but main, so that tests link it.

# Generates OUTPUT, which defines SYMBOL as the text of http/INPUT. Further arguments are the files
# that INPUT includes.
function(nl_embed_text output input symbol header)
    add_custom_command(
        OUTPUT ${CMAKE_CURRENT_BINARY_DIR}/${output}
        COMMAND ${NL_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/http/embed-text
            ${CMAKE_CURRENT_SOURCE_DIR}/http/${input} ${symbol} ${header}
            ${CMAKE_CURRENT_BINARY_DIR}/${output}
        DEPENDS http/${input} http/embed-text ${ARGN}
        COMMENT "${input}"
        VERBATIM)
endfunction()

file(GLOB page CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/http/page/*)
nl_embed_text(openapi.c openapi.json nl_openapi_json server/http/openapi.h)
nl_embed_text(page_html.c page/page.html nl_page_html server/http/page.h ${page})
nl_embed_text(views_js.c page/views.js nl_views_js server/http/page.h ${page})

add_custom_command(
    OUTPUT ${CMAKE_CURRENT_BINARY_DIR}/xterm_js.c
    BYPRODUCTS ${CMAKE_CURRENT_BINARY_DIR}/xterm.js
    COMMAND ${NL_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/http/bundle-xterm ${NL_XTERM_DIR} xterm.js
    COMMAND ${NL_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/http/embed-text
        xterm.js nl_xterm_js server/http/page.h xterm_js.c
    DEPENDS ${NL_XTERM_DIR}/stamp http/bundle-xterm http/embed-text
    COMMENT "xterm.js"
    VERBATIM)

nl_library(nl_server
    FOLDERS base auth setup jobs jobs/mistakes jobs/search agents output node uploads notify control control/config control/notify
        control/forward control/run_watch control/runs login http http/gather
    SOURCES dev.c notify.c program.c server.c server_stop.c tls_reload.c
        ${CMAKE_CURRENT_BINARY_DIR}/openapi.c ${CMAKE_CURRENT_BINARY_DIR}/page_html.c
        ${CMAKE_CURRENT_BINARY_DIR}/views_js.c ${CMAKE_CURRENT_BINARY_DIR}/xterm_js.c
    LINK nl_cluster nl_state nl_rpc nl_http nl_json nl_health nl_contexts nl_tree nl_trace nl_mistakes nl_selector nl_base nl_docker_rules nl_proto nl::uv nl::xxhash
    PRIVATE_LINK nl::curl nl::glib nl::zlib)

nl_executable(nodelinkd SOURCES main.c LINK nl_server nl_accept_guard)
nl_static_program(nodelinkd HTTP_SERVER NODE)
install(TARGETS nodelinkd RUNTIME COMPONENT nodelinkd)
