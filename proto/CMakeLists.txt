# Every .proto file under nodelink/ belongs to the one library.
file(GLOB_RECURSE protos CONFIGURE_DEPENDS RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} nodelink/*.proto)
if(protos)
    nl_proto_library(nl_proto ROOT . PROTOS ${protos})
endif()

# <nodelink/version.h>, beside the generated protocol headers.
set(header ${CMAKE_BINARY_DIR}/gen/nodelink/version.h)
add_custom_target(nl_version
    COMMAND ${CMAKE_COMMAND} -DSOURCE=${PROJECT_SOURCE_DIR} -DRELEASE=${PROJECT_VERSION}
        -DOUT=${header} -P ${PROJECT_SOURCE_DIR}/cmake/Version.cmake
    BYPRODUCTS ${header} COMMENT "version.h" VERBATIM)
add_dependencies(nl_proto nl_version)
