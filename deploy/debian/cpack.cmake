# One Debian package of the files in $STAGE; scripts/package sets the environment.
set(name $ENV{PACKAGE})
set(CPACK_GENERATOR DEB)
set(CPACK_PACKAGE_NAME ${name})
set(CPACK_PACKAGE_VERSION $ENV{VERSION})
set(CPACK_PACKAGE_CONTACT $ENV{MAINTAINER})
set(CPACK_PACKAGE_FILE_NAME $ENV{PACKAGE}_$ENV{VERSION}_$ENV{ARCHITECTURE})
set(CPACK_PACKAGE_DIRECTORY $ENV{OUT})
set(CPACK_INSTALLED_DIRECTORIES $ENV{STAGE} /)
set(CPACK_INCLUDE_TOPLEVEL_DIRECTORY OFF)
set(CPACK_PACKAGING_INSTALL_PREFIX /)
set(CPACK_DEBIAN_COMPRESSION_TYPE $ENV{COMPRESSION})
set(CPACK_DEBIAN_PACKAGE_SHLIBDEPS ON)
set(CPACK_DEBIAN_PACKAGE_SECTION admin)
set(CPACK_DEBIAN_PACKAGE_PRIORITY optional)
set(CPACK_DEBIAN_PACKAGE_CONTROL_STRICT_PERMISSION ON)
file(GLOB CPACK_DEBIAN_PACKAGE_CONTROL_EXTRA ${CMAKE_CURRENT_LIST_DIR}/${name}/*)

# Of 80 columns at most, with a blank in front.
set(carries "gRPC, OpenSSL and the other libraries are in it: their security
updates come with a new package of this one.")
if(name STREQUAL "nodelink")
    set(what client)
    set(CPACK_DEBIAN_PACKAGE_DEPENDS tzdata)  # checks the time zone of a schedule
    set(CPACK_DEBIAN_PACKAGE_RECOMMENDS libcurl4)  # for single sign-on
    set(CPACK_PACKAGE_DESCRIPTION "nodelink talks to any node of a cluster (package nodelinkd),
which has an agent on each host (package nodelink-agent) run the command.
${carries}")
elseif(name STREQUAL "nodelinkd")
    set(what "server node")
    set(CPACK_PACKAGE_DESCRIPTION "Three or five nodes replicate agents and tasks, so that an
acknowledged task survives the loss of one.
The service starts when \"nodelinkd setup\" has made the node's settings.")
    # procps provides /bin/kill for ExecReload, and tzdata the time zones of schedules.
    set(CPACK_DEBIAN_PACKAGE_DEPENDS "adduser, procps, tzdata")
    set(CPACK_DEBIAN_PACKAGE_RECOMMENDS nodelink)
elseif(name STREQUAL "nodelink-agent")
    set(what agent)
    set(CPACK_DEBIAN_PACKAGE_DEPENDS procps)  # /bin/kill for ExecReload
    set(CPACK_PACKAGE_DESCRIPTION "It runs on each host the commands that the cluster's nodes
(package nodelinkd) give it. The service starts when \"nodelink-agent join\" has
made the agent's settings.
${carries}")
    # Its page with metrics needs the first, operations on containers the second.
    set(CPACK_DEBIAN_PACKAGE_RECOMMENDS libmicrohttpd12)
    set(CPACK_DEBIAN_PACKAGE_SUGGESTS docker.io)
endif()
set(CPACK_PACKAGE_DESCRIPTION_SUMMARY "commands on a fleet, through a cluster (${what})")
