# The target static_programs links the programs again, into build/<preset>/static. It
# uses the object files of the normal programs, and is not part of the default build.
add_custom_target(static_programs)

nl_library(nl_static_accounts SOURCES accounts.c LINK nl_base)

add_library(nl_static_support OBJECT loader.c omitted.c)
target_link_libraries(nl_static_support PRIVATE nl_warnings)
target_include_directories(nl_static_support SYSTEM PRIVATE ${NL_DEP_curl_INCLUDE_DIRS})

set(problem "")
set(node_libraries gnutls hogweed nettle gmp tasn1 idn2 unistring)
foreach(library IN LISTS node_libraries ITEMS curl microhttpd crypto)
    find_library(NL_STATIC_${library} lib${library}.a)
    mark_as_advanced(NL_STATIC_${library})
    if(NOT NL_STATIC_${library})
        set(problem "lib${library}.a is missing. Run scripts/bootstrap, then configure again.")
    endif()
endforeach()
if(NL_SANITIZE)
    set(problem "Sanitizers do not work in static programs. Use the release preset.")
endif()
if(NL_SHARED_DEPS)
    set(problem "Static programs need NL_SHARED_DEPS=OFF.")
endif()

if(problem)
    add_custom_target(static_unavailable COMMAND echo "${problem}" COMMAND false VERBATIM)
    add_dependencies(static_programs static_unavailable)
    function(nl_static_program)
    endfunction()
    return()
endif()

set(zstd "")
if(zstd IN_LIST NL_DEP_ssl_STATIC_LIBRARIES)
    set(zstd yes)
endif()

# nl_static_stubs(<target> [<archive of GnuTLS>])
function(nl_static_stubs target)
    set(stubs ${CMAKE_CURRENT_BINARY_DIR}/${target}.c)
    add_custom_command(
        OUTPUT ${stubs}
        COMMAND ${CMAKE_COMMAND} -E env NL_HAVE_ZSTD=${zstd} NL_HAVE_GNUTLS=${ARGN}
            ${CMAKE_CURRENT_SOURCE_DIR}/generate-stubs ${CMAKE_NM} ${stubs}
            ${NL_STATIC_curl} ${NL_STATIC_microhttpd} $<TARGET_FILE:nl_http> ${ARGN}
        DEPENDS generate-stubs ${NL_STATIC_curl} ${NL_STATIC_microhttpd} nl_http ${ARGN}
        VERBATIM)
    add_library(${target} OBJECT EXCLUDE_FROM_ALL ${stubs})
endfunction()

nl_static_stubs(nl_static_stubs)
add_library(nl_static_no_gnutls OBJECT omitted_gnutls.c)
target_link_libraries(nl_static_no_gnutls PRIVATE nl_warnings)
nl_static_stubs(nl_static_node_stubs ${NL_STATIC_gnutls})

set(microhttpd ${CMAKE_CURRENT_BINARY_DIR}/microhttpd.o)
add_custom_command(
    OUTPUT ${microhttpd}
    COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/prepare-libmicrohttpd ${CMAKE_LINKER} ${CMAKE_OBJDUMP}
        ${CMAKE_OBJCOPY} ${microhttpd} ${NL_STATIC_microhttpd}
    DEPENDS prepare-libmicrohttpd ${NL_STATIC_microhttpd}
    VERBATIM)
add_custom_target(nl_static_microhttpd_object DEPENDS ${microhttpd})

# The archive adds no code to the object. It is named so that scripts/notices finds it among the
# linker's inputs.
add_library(nl_static_microhttpd OBJECT IMPORTED GLOBAL)
set_target_properties(nl_static_microhttpd PROPERTIES IMPORTED_OBJECTS ${microhttpd})
target_link_libraries(nl_static_microhttpd INTERFACE ${NL_STATIC_microhttpd})

add_library(nl_static_curl STATIC IMPORTED GLOBAL)
set_target_properties(nl_static_curl PROPERTIES IMPORTED_LOCATION ${NL_STATIC_curl})
target_link_libraries(nl_static_curl INTERFACE nl::ssl nl::zlib)

set(gnutls ${CMAKE_CURRENT_BINARY_DIR}/libgnutls-renamed.a)
add_custom_command(
    OUTPUT ${gnutls}
    COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/prepare-gnutls ${CMAKE_NM} ${CMAKE_OBJCOPY} ${gnutls}
        ${NL_STATIC_gnutls} ${NL_STATIC_crypto}
    DEPENDS prepare-gnutls ${NL_STATIC_gnutls} ${NL_STATIC_crypto}
    VERBATIM)
add_custom_target(nl_static_gnutls_archive DEPENDS ${gnutls})

# Linked after everything that uses them, and in this order. The original GnuTLS follows its copy
# only so that scripts/notices finds it.
add_library(nl_static_node_libraries INTERFACE)
add_dependencies(nl_static_node_libraries nl_static_gnutls_archive)
target_link_libraries(nl_static_node_libraries INTERFACE ${gnutls})
foreach(library IN LISTS node_libraries)
    target_link_libraries(nl_static_node_libraries INTERFACE ${NL_STATIC_${library}})
endforeach()
# The shared libcurl must stay out of a static program.
set_property(TARGET nl_dep_curl PROPERTY INTERFACE_LINK_LIBRARIES
    "$<$<NOT:$<BOOL:$<TARGET_PROPERTY:NL_STATIC>>>:PkgConfig::NL_DEP_curl>")

# nl_static_program(<name> [HTTP_SERVER] [NODE]) adds the static version of the executable <name>.
# HTTP_SERVER: the program uses nl_http, without TLS unless it is the NODE.
function(nl_static_program name)
    set(target static_${name})
    set(folder ${CMAKE_BINARY_DIR}/static)
    get_target_property(libraries ${name} LINK_LIBRARIES)
    add_executable(${target} EXCLUDE_FROM_ALL $<TARGET_OBJECTS:${name}>)
    target_link_libraries(${target} PRIVATE nl_static_support ${libraries} nl_static_curl)
    if(NODE IN_LIST ARGN)
        target_link_libraries(${target} PRIVATE nl_static_node_stubs nl_static_node_libraries)
    else()
        target_link_libraries(${target} PRIVATE nl_static_stubs nl_static_no_gnutls)
    endif()
    if(HTTP_SERVER IN_LIST ARGN)
        target_link_libraries(${target} PRIVATE nl_static_microhttpd)
        add_dependencies(${target} nl_static_microhttpd_object)
    endif()
    # In full, because libraries later on the command line also look up users.
    target_link_libraries(${target} PRIVATE "$<LINK_LIBRARY:WHOLE_ARCHIVE,nl_static_accounts>")

    set(replaced dlopen dlsym dlclose dlerror __libc_dlopen_mode curl_easy_init curl_easy_reset
        getpwnam getpwnam_r getpwuid getpwuid_r getgrnam getgrgid getgrouplist)
    if(NODE IN_LIST ARGN)
        list(APPEND replaced SSL_read)  # see common/rpc/interpose/header_guard.c
    endif()
    list(TRANSFORM replaced PREPEND -Wl,--wrap=)
    target_link_options(${target} PRIVATE -static-pie -fuse-ld=bfd ${replaced}
        -Wl,--dependency-file=${folder}/${name}.inputs)
    set_target_properties(${target} PROPERTIES
        OUTPUT_NAME ${name} RUNTIME_OUTPUT_DIRECTORY ${folder} LINKER_LANGUAGE C
        NL_ARCHIVES ON NL_STATIC ON
        LINK_SEARCH_START_STATIC ON LINK_SEARCH_END_STATIC ON)  # or CMake may add -Bdynamic
    set_property(TARGET ${target} PROPERTY POSITION_INDEPENDENT_CODE)  # unset: no -pie
    add_dependencies(static_programs ${target})
endfunction()
