# The target static_programs links the agent and the client again, into build/<preset>/static. It
# uses the object files of the normal programs, and is not part of the default build.
add_custom_target(static_programs)

nl_library(nl_static_accounts SOURCES accounts.c LINK nl_base)

add_library(nl_static_support OBJECT loader.c omitted.c)
target_link_libraries(nl_static_support PRIVATE nl_warnings)
target_include_directories(nl_static_support SYSTEM PRIVATE ${NL_DEP_curl_INCLUDE_DIRS})

set(problem "")
foreach(library IN ITEMS curl microhttpd)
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

set(stubs ${CMAKE_CURRENT_BINARY_DIR}/stubs.c)
set(zstd "")
if(zstd IN_LIST NL_DEP_ssl_STATIC_LIBRARIES)
    set(zstd yes)
endif()
add_custom_command(
    OUTPUT ${stubs}
    COMMAND ${CMAKE_COMMAND} -E env NL_HAVE_ZSTD=${zstd}
        ${CMAKE_CURRENT_SOURCE_DIR}/generate-stubs ${CMAKE_NM} ${stubs}
        ${NL_STATIC_curl} ${NL_STATIC_microhttpd} $<TARGET_FILE:nl_http>
    DEPENDS generate-stubs ${NL_STATIC_curl} ${NL_STATIC_microhttpd} nl_http
    VERBATIM)
add_library(nl_static_stubs OBJECT EXCLUDE_FROM_ALL ${stubs})

set(microhttpd ${CMAKE_CURRENT_BINARY_DIR}/microhttpd.o)
add_custom_command(
    OUTPUT ${microhttpd}
    COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/prepare-libmicrohttpd ${CMAKE_LINKER} ${CMAKE_OBJDUMP}
        ${CMAKE_OBJCOPY} ${microhttpd} ${NL_STATIC_microhttpd}
    DEPENDS prepare-libmicrohttpd ${NL_STATIC_microhttpd}
    VERBATIM)
add_custom_target(nl_static_microhttpd_object DEPENDS ${microhttpd})

# As an object, it is linked before common/http/lazy_load.c, which is then not needed. The archive
# adds no code. It is named so that scripts/notices finds it among the linker's inputs.
add_library(nl_static_microhttpd OBJECT IMPORTED GLOBAL)
set_target_properties(nl_static_microhttpd PROPERTIES IMPORTED_OBJECTS ${microhttpd})
target_link_libraries(nl_static_microhttpd INTERFACE ${NL_STATIC_microhttpd})

add_library(nl_static_curl STATIC IMPORTED GLOBAL)
set_target_properties(nl_static_curl PROPERTIES IMPORTED_LOCATION ${NL_STATIC_curl})
target_link_libraries(nl_static_curl INTERFACE nl::ssl nl::zlib)

# nl_static_program(<name> [HTTP_SERVER]) adds the static version of the executable <name>.
# HTTP_SERVER: the program uses nl_http, without TLS.
function(nl_static_program name)
    set(target static_${name})
    set(folder ${CMAKE_BINARY_DIR}/static)
    get_target_property(libraries ${name} LINK_LIBRARIES)
    list(REMOVE_ITEM libraries nl::curl)
    add_executable(${target} EXCLUDE_FROM_ALL $<TARGET_OBJECTS:${name}>)
    target_link_libraries(${target} PRIVATE
        nl_static_support nl_static_stubs ${libraries} nl_static_curl)
    if(HTTP_SERVER IN_LIST ARGN)
        target_link_libraries(${target} PRIVATE nl_static_microhttpd)
        add_dependencies(${target} nl_static_microhttpd_object)
    endif()
    # In full, because libraries later on the command line also look up users.
    target_link_libraries(${target} PRIVATE "$<LINK_LIBRARY:WHOLE_ARCHIVE,nl_static_accounts>")

    set(replaced dlopen dlsym dlclose dlerror __libc_dlopen_mode
        getpwnam getpwnam_r getpwuid getpwuid_r getgrnam getgrgid getgrouplist)
    list(TRANSFORM replaced PREPEND -Wl,--wrap=)
    target_link_options(${target} PRIVATE -static-pie -fuse-ld=bfd ${replaced}
        -Wl,--dependency-file=${folder}/${name}.inputs)
    set_target_properties(${target} PROPERTIES
        OUTPUT_NAME ${name} RUNTIME_OUTPUT_DIRECTORY ${folder} LINKER_LANGUAGE C NL_ARCHIVES ON
        LINK_SEARCH_START_STATIC ON LINK_SEARCH_END_STATIC ON)  # or CMake may add -Bdynamic
    set_property(TARGET ${target} PROPERTY POSITION_INDEPENDENT_CODE)  # unset: no -pie
    add_dependencies(static_programs ${target})
endfunction()
