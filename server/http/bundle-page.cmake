# Bundles the web UI's modules and style sheet, and writes them into page/page.html:
#
#   cmake -DESBUILD=PROGRAM -DOUT=FILE -P bundle-page.cmake

cmake_minimum_required(VERSION 4.4)

# The first versions that have AbortSignal.any(), which every request uses.
set(browsers chrome116,firefox124,safari17.4)

function(bundle result entry)
    execute_process(
        COMMAND ${ESBUILD} ${entry} --bundle --minify --format=esm --target=${browsers}
            --log-level=warning
        WORKING_DIRECTORY ${CMAKE_CURRENT_LIST_DIR}/page
        OUTPUT_VARIABLE text
        COMMAND_ERROR_IS_FATAL ANY)
    # With these, a browser or page.c could find the wrong end of the element.
    if(text MATCHES "</?script|</?style|<!--")
        message(FATAL_ERROR "${entry} contains '${CMAKE_MATCH_0}', which an inline element cannot "
            "hold. Remove it.")
    endif()
    set(${result} "${text}" PARENT_SCOPE)
endfunction()

bundle(SCRIPT main.js)
bundle(STYLE style.css)
file(READ ${CMAKE_CURRENT_LIST_DIR}/page/page.html template)
string(CONFIGURE "${template}" html @ONLY)
file(WRITE ${OUT} "${html}")
