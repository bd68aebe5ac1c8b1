# Defines nl::grpc, from the system or from NL_GRPC_PREFIX. Sets NL_GRPC_CURRENT if it logs through
# Abseil. Deps.cmake includes this file before it looks for the other libraries.

set(query ${PKG_CONFIG_EXECUTABLE})
set(search "")
if(NL_GRPC_PREFIX)
    set(query ${CMAKE_COMMAND} -E env
        "PKG_CONFIG_PATH=${NL_GRPC_PREFIX}/lib/pkgconfig:$ENV{PKG_CONFIG_PATH}" ${query})
    set(search PATHS ${NL_GRPC_PREFIX}/lib NO_DEFAULT_PATH)
endif()
# The paths in the cache belong to the previous prefix.
if(NOT "${NL_GRPC_PREFIX}" STREQUAL "${NL_GRPC_PREFIX_USED}")
    unset(NL_GRPC_LIBRARY CACHE)
    unset(NL_GPR_LIBRARY CACHE)
    unset(NL_ABSL_OPTIONS CACHE)
    set(NL_GRPC_PREFIX_USED "${NL_GRPC_PREFIX}" CACHE INTERNAL "")
endif()

# gRPC's pkg-config file names some eighty C++ libraries that libgrpc.so brings along by itself.
# Each query walks all of them, so ask two questions instead of the twenty of pkg_check_modules.
execute_process(COMMAND ${query} --modversion grpc
    OUTPUT_VARIABLE NL_DEP_grpc_VERSION OUTPUT_STRIP_TRAILING_WHITESPACE ERROR_QUIET)
find_library(NL_GRPC_LIBRARY grpc ${search})
find_library(NL_GPR_LIBRARY gpr ${search})
if(NOT NL_DEP_grpc_VERSION OR NOT NL_GRPC_LIBRARY OR NOT NL_GPR_LIBRARY)
    if(NL_GRPC_PREFIX)
        message(FATAL_ERROR "NL_GRPC_PREFIX is ${NL_GRPC_PREFIX}, but its lib directory has no "
            "gRPC. Install gRPC there, or leave NL_GRPC_PREFIX empty to use the system's.")
    endif()
    message(FATAL_ERROR "Missing: grpc. Run scripts/bootstrap, then configure again.")
endif()
# pkg-config reports the version of the C core, which is 29 in gRPC 1.51 and 56 in gRPC 1.83.
if(NOT NL_DEP_grpc_VERSION MATCHES "^(29|56)\\." AND NOT NL_UNTESTED_GRPC)
    message(FATAL_ERROR "Found gRPC core ${NL_DEP_grpc_VERSION}, but nodelink is tested only with "
        "core 29 (gRPC 1.51) and core 56 (gRPC 1.83), and depends on their internals. Read "
        "common/rpc/interpose/README.md. To build anyway, configure with -DNL_UNTESTED_GRPC=ON.")
endif()

add_library(nl_dep_grpc INTERFACE)
add_library(nl::grpc ALIAS nl_dep_grpc)
set(shared ${NL_GRPC_LIBRARY} ${NL_GPR_LIBRARY})

set(NL_GRPC_CURRENT OFF)
find_file(grpc_log_header grpc/support/log.h HINTS ${NL_GRPC_PREFIX} PATH_SUFFIXES include
    NO_CACHE REQUIRED)
file(STRINGS ${grpc_log_header} abseil_log REGEX "grpc_absl_log")
if(abseil_log)
    set(NL_GRPC_CURRENT ON)
    enable_language(CXX)
    # For the log sink in common/rpc/compat.
    foreach(name IN ITEMS log_globals log_initialize log_internal_log_sink_set log_sink)
        find_library(library absl_${name} ${search} NO_CACHE REQUIRED)
        list(APPEND shared ${library})
        unset(library)
    endforeach()
endif()

# A program with its own copy of OpenSSL could not configure the copy that libgrpc.so loads.
if(NL_GRPC_PREFIX OR NL_GRPC_CURRENT)
    set(NL_SHARED_DEPS ON)
endif()

if(NL_GRPC_PREFIX)
    # The prefix may also have headers of OpenSSL and zlib. All our code must use the same ones.
    set(NL_GRPC_INCLUDE ${CMAKE_BINARY_DIR}/grpc-include)
    file(MAKE_DIRECTORY ${NL_GRPC_INCLUDE})
    foreach(folder IN ITEMS absl grpc grpcpp)
        file(CREATE_LINK ${NL_GRPC_PREFIX}/include/${folder} ${NL_GRPC_INCLUDE}/${folder} SYMBOLIC)
    endforeach()
    target_include_directories(nl_dep_grpc SYSTEM INTERFACE ${NL_GRPC_INCLUDE})
    # conda-forge's gRPC needs a newer C++ library than the system's.
    if(EXISTS ${NL_GRPC_PREFIX}/lib/libstdc++.so.6)
        list(APPEND shared ${NL_GRPC_PREFIX}/lib/libstdc++.so.6)
    endif()
    # Built and installed programs both load the libraries of the prefix first.
    set(CMAKE_SKIP_BUILD_RPATH ON)
    target_link_options(nl_dep_grpc INTERFACE LINKER:-rpath,${NL_GRPC_PREFIX}/lib)
endif()

set(archives "")
if(NOT NL_SHARED_DEPS)
    # grpc.pc names RE2, but not the Abseil libraries that newer versions of RE2 need.
    execute_process(COMMAND ${query} --static --libs-only-l grpc re2
        OUTPUT_VARIABLE libraries ERROR_QUIET)
    separate_arguments(NL_DEP_grpc_STATIC_LIBRARIES UNIX_COMMAND "${libraries}")
    list(TRANSFORM NL_DEP_grpc_STATIC_LIBRARIES REPLACE "^-l" "")
    nl_archives(archives NL_DEP_grpc)
endif()
if(archives)
    find_library(NL_ARCHIVE_cxx libstdc++.a HINTS ${CMAKE_C_IMPLICIT_LINK_DIRECTORIES} REQUIRED)
    mark_as_advanced(NL_ARCHIVE_cxx)
    list(APPEND archives ${NL_ARCHIVE_cxx} m)
endif()
nl_link_dependency(grpc "${archives}" ${shared})
target_link_libraries(nl_dep_grpc INTERFACE Threads::Threads)
