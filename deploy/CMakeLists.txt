# What is installed beside the programs. A component is a Debian package (scripts/package).

# install(TARGETS) puts the programs here. A relative path is below the prefix.
set(NL_BINDIR bin)
if(CMAKE_INSTALL_BINDIR)
    set(NL_BINDIR ${CMAKE_INSTALL_BINDIR})
endif()
if(NOT IS_ABSOLUTE ${NL_BINDIR})
    set(NL_BINDIR "\${CMAKE_INSTALL_PREFIX}/${NL_BINDIR}")
endif()

# An installation writes units and man pages into the build directory, so two must not overlap.
install(CODE "file(LOCK \"${CMAKE_CURRENT_BINARY_DIR}/install.lock\" RESULT_VARIABLE ignored)"
    ALL_COMPONENTS)

# The paths in a unit are those of the prefix that `cmake --install` gets, which may be another than
# the build was configured with. In a command line, systemd needs escapes for `%` and spaces.
function(nl_install_unit name)
    set(unit ${CMAKE_CURRENT_BINARY_DIR}/${name}.service)
    install(CODE "
        get_filename_component(NL_BIN_DIR \"${NL_BINDIR}\" ABSOLUTE)
        string(REPLACE % %% NL_BIN_DIR \"\${NL_BIN_DIR}\")
        string(REPLACE \" \" [[\\x20]] NL_BIN_DIR \"\${NL_BIN_DIR}\")
        configure_file(\"${CMAKE_CURRENT_SOURCE_DIR}/${name}.service.in\" \"${unit}\" @ONLY)"
        COMPONENT ${name})
    install(FILES ${unit} DESTINATION lib/systemd/system COMPONENT ${name})
endfunction()

# Made of the program's --help.
function(nl_install_man target section component)
    set(page ${CMAKE_CURRENT_BINARY_DIR}/${target}.${section}.gz)
    install(CODE "
        execute_process(COMMAND \"${NL_PYTHON}\" \"${CMAKE_CURRENT_SOURCE_DIR}/man-page\"
            \"$<TARGET_FILE:${target}>\" ${section} \"${page}\" COMMAND_ERROR_IS_FATAL ANY)"
        COMPONENT ${component})
    install(FILES ${page} DESTINATION share/man/man${section} COMPONENT ${component})
endfunction()

if(TARGET nodelink)
    set(page ${CMAKE_CURRENT_BINARY_DIR}/nodelink.1.gz)
    install(CODE "
        execute_process(COMMAND \"$<TARGET_FILE:nodelink>\" manual --format man COMMAND gzip -9n
            OUTPUT_FILE \"${page}\" COMMAND_ERROR_IS_FATAL ANY)"
        COMPONENT nodelink)
    install(FILES ${page} DESTINATION share/man/man1 COMPONENT nodelink)
    foreach(name IN ITEMS nodelink-ssh nodelink-rsync nodelink-inventory)
        set(link ${CMAKE_CURRENT_BINARY_DIR}/${name}.1.gz)
        file(CREATE_LINK nodelink.1.gz ${link} SYMBOLIC)
        install(FILES ${link} DESTINATION share/man/man1 COMPONENT nodelink)
    endforeach()
    install(FILES completions/nodelink.bash
        DESTINATION share/bash-completion/completions RENAME nodelink COMPONENT nodelink)
    install(FILES completions/nodelink.zsh
        DESTINATION share/zsh/vendor-completions RENAME _nodelink COMPONENT nodelink)
    install(FILES completions/nodelink.fish
        DESTINATION share/fish/vendor_completions.d COMPONENT nodelink)
    install(DIRECTORY ${PROJECT_SOURCE_DIR}/docs/ DESTINATION share/doc/nodelink
        COMPONENT nodelink FILES_MATCHING PATTERN "*.md" PATTERN "*.png")
    install(FILES ${PROJECT_SOURCE_DIR}/CHANGELOG.md DESTINATION share/doc/nodelink
        COMPONENT nodelink)
    install(DIRECTORY ${PROJECT_SOURCE_DIR}/proto DESTINATION share/nodelink
        COMPONENT nodelink FILES_MATCHING PATTERN "*.proto")
endif()
if(TARGET nodelinkd)
    nl_install_unit(nodelinkd)
    nl_install_man(nodelinkd 8 nodelinkd)
    install(FILES nodelinkd.conf.example DESTINATION share/doc/nodelinkd/examples
        COMPONENT nodelinkd)
    install(FILES prometheus/nodelink.rules.yml prometheus/prometheus.yml.example
        DESTINATION share/nodelink/prometheus COMPONENT nodelinkd)
    install(FILES grafana/nodelink.json DESTINATION share/nodelink/grafana COMPONENT nodelinkd)
endif()
if(TARGET nodelink-agent)
    nl_install_unit(nodelink-agent)
    nl_install_man(nodelink-agent 8 nodelink-agent)
    nl_install_man(nodelink-docker 8 nodelink-agent)
    install(FILES nodelink-agent.conf.example DESTINATION share/doc/nodelink-agent/examples
        COMPONENT nodelink-agent)
endif()
