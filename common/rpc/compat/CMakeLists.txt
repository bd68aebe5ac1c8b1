if(NL_GRPC_CURRENT)
    # Not nl_library, whose warnings and precompiled header are for C.
    add_library(nl_grpc_compat STATIC grpc_current.cc)
    target_compile_features(nl_grpc_compat PRIVATE cxx_std_23)
    target_compile_options(nl_grpc_compat PRIVATE -Wall -Wextra $<$<BOOL:${NL_WERROR}>:-Werror>)
    target_compile_definitions(nl_grpc_compat PUBLIC NL_GRPC_CURRENT)
    target_link_libraries(nl_grpc_compat PUBLIC nl::grpc)
    return()
endif()

nl_library(nl_grpc_compat SOURCES grpc_1_51.c LINK nl::grpc)

# It calls one function of Abseil, whose name in C++ has a namespace that each release renames.
find_file(NL_ABSL_OPTIONS absl/base/options.h HINTS ${NL_GRPC_INCLUDE} REQUIRED)
file(STRINGS ${NL_ABSL_OPTIONS} space REGEX "^#define ABSL_OPTION_INLINE_NAMESPACE_NAME ")
string(REGEX REPLACE ".* " "" space "${space}")
string(LENGTH "${space}" length)
set_source_files_properties(grpc_1_51.c
    PROPERTIES COMPILE_DEFINITIONS NL_ABSL="4absl${length}${space}")
