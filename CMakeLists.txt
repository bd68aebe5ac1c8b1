cmake_minimum_required(VERSION 4.4)
project(nodelink VERSION 0.5.0 DESCRIPTION "Runs commands on a fleet, through a cluster" LANGUAGES C)

option(NL_WERROR "Treat warnings as errors (CI)" OFF)
option(NL_PRECOMPILE "Precompile the system and protocol headers" OFF)
option(NL_FAILPOINTS "Compile the fail points in" OFF)
option(NL_FUZZ "Build the fuzz targets with libFuzzer (needs clang)" OFF)
option(NL_COVERAGE "Count the executions of each line (needs clang)" OFF)
option(NL_STATIC_ONLY "Configure only what the static programs need (cross builds)" OFF)
option(NL_SHARED_DEPS "Link the agent and the client to shared libraries only" OFF)
option(NL_UNTESTED_GRPC "Accept a gRPC version other than 1.51 and 1.83" OFF)
set(NL_GRPC_PREFIX "" CACHE PATH "Installation of gRPC to use instead of the system's")
set(NL_SANITIZE "" CACHE STRING "Sanitizer: empty, address (with undefined) or thread")
set_property(CACHE NL_SANITIZE PROPERTY STRINGS "" address thread)

list(APPEND CMAKE_MODULE_PATH ${PROJECT_SOURCE_DIR}/cmake)
include(Compiler)
include(CTest)
include(Deps)
include(NodelinkHelpers)

# The tree builds with any subset of the folders; the order is the dependency order.
set(folders proto common cluster server agent tools tests jepsen deploy)
if(NL_STATIC_ONLY)
    set(folders proto common cluster server agent tools)
elseif(NOT BUILD_TESTING)
    list(REMOVE_ITEM folders tests jepsen)
endif()
foreach(dir IN LISTS folders)
    if(EXISTS ${PROJECT_SOURCE_DIR}/${dir}/CMakeLists.txt)
        add_subdirectory(${dir})
    endif()
endforeach()

# The checks of the source itself; each proves in its self-test that it can fail.
nl_test(check_includes COMMAND ${PROJECT_SOURCE_DIR}/scripts/check-includes LABELS style)
nl_test(check_includes_self_test
    COMMAND ${PROJECT_SOURCE_DIR}/scripts/check-includes --self-test LABELS style)
nl_test(check_style
    COMMAND ${PROJECT_SOURCE_DIR}/scripts/check-style
        --compile-commands ${CMAKE_BINARY_DIR}/compile_commands.json
    LABELS style)
nl_test(check_style_self_test
    COMMAND ${PROJECT_SOURCE_DIR}/scripts/check-style --self-test LABELS style)
nl_test(check_promises
    COMMAND ${PROJECT_SOURCE_DIR}/scripts/check-promises ${CMAKE_BINARY_DIR} LABELS style)
nl_test(check_promises_self_test
    COMMAND ${PROJECT_SOURCE_DIR}/scripts/check-promises ${CMAKE_BINARY_DIR} --self-test
    LABELS style)
nl_test(lint COMMAND ${PROJECT_SOURCE_DIR}/scripts/lint ${CMAKE_BINARY_DIR}
    TIMEOUT 1500 LABELS lint style release_only)
nl_test(lint_self_test
    COMMAND ${PROJECT_SOURCE_DIR}/scripts/lint --self-test
    TIMEOUT 300 LABELS style release_only)
nl_test(check_format COMMAND ${PROJECT_SOURCE_DIR}/scripts/format --check LABELS style)
set_tests_properties(lint lint_self_test check_format PROPERTIES SKIP_RETURN_CODE 77)
