# The client and the node define different functions with the same names, such as nl_table_init.
# The client is therefore linked into one object that exports only what node.c calls. Its calls to
# the wrapped functions reach node.c, which passes them to the node.
set(wrapped nl_client_new nl_client_wait nl_client_free)
set(exported nl_cli_main nl_client_new nl_client_free nl_client_parse_addresses
    nl_client_read_status nl_client_target_close)
list(TRANSFORM wrapped PREPEND --wrap=)
list(TRANSFORM exported PREPEND --keep-global-symbol=)
set(client ${CMAKE_CURRENT_BINARY_DIR}/client.o)
add_custom_command(
    OUTPUT ${client}
    COMMAND ${CMAKE_LINKER} -r ${wrapped} --whole-archive $<TARGET_FILE:nl_tools> -o ${client}
    COMMAND ${CMAKE_OBJCOPY} ${exported} ${client}
    DEPENDS nl_tools
    VERBATIM)
get_target_property(client_libraries nl_tools LINK_LIBRARIES)

nl_unit_test(test_edit_fields SOURCES test_fields.c fields.c object.c node.c ${client}
    LINK nl_server ${client_libraries} TIMEOUT 300)
