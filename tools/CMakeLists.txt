nl_library(nl_tools
    FOLDERS client core select upload agent task access login cluster debug terminal output run
        notify config edit copy upgrade ssh docker local cert drill bench
    SOURCES commands.c
    LINK nl_link_rules nl_mistakes nl_selector nl_tree nl_mux nl_json nl_health nl_contexts nl_trace nl_proto nl_base nl_docker_rules nl_rpc nl::jansson nl::uv
    PRIVATE_LINK nl::ssl nl::xxhash nl::zlib nl::yaml)

nl_executable(nodelink SOURCES main.c LINK nl_tools)
# 58 shared libraries would take most of the time of a short command.
nl_carry_libraries(nodelink)
nl_static_program(nodelink)
install(TARGETS nodelink RUNTIME COMPONENT nodelink)

# scp -S, GIT_SSH, ansible_rsync_path and ansible -i take one word, so these have their own names.
foreach(name IN ITEMS nodelink-ssh nodelink-rsync nodelink-inventory)
    add_custom_command(TARGET nodelink POST_BUILD
        COMMAND ${CMAKE_COMMAND} -E create_symlink nodelink ${CMAKE_BINARY_DIR}/bin/${name})
    install(PROGRAMS ${CMAKE_BINARY_DIR}/bin/${name} TYPE BIN COMPONENT nodelink)
endforeach()
