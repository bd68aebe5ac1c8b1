nl_unit_test(test_shell SOURCES test_shell.c LINK nl_shell)
nl_unit_test(test_command_mistakes SOURCES test_command.c spec.c LINK nl_mistakes)
nl_unit_test(test_command_input SOURCES test_input.c spec.c LINK nl_mistakes)
nl_unit_test(test_executes SOURCES test_executes.c LINK nl_shell)
