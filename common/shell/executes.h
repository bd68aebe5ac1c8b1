// Finds out whether the value of a variable could decide which code a command runs. Pure; any
// thread.
#ifndef NODELINK_COMMON_SHELL_EXECUTES_H
#define NODELINK_COMMON_SHELL_EXECUTES_H

#include <stddef.h>

// Returns whether the variable, or a value that may derive from it, names a program or is given to
// eval, source or an interpreter as code. The command is `argv`, or else the shell line `cmd`.
//
// In doubt, for example if the text cannot be read to its end, the answer is true. The check reads
// only shell text, so it cannot know what another program does with its arguments and environment.
bool nl_shell_may_execute(const char *cmd, char *const *argv, size_t n_argv, const char *variable);

// Returns whether `text` occurs in an argument that is known to be code, such as the remote command
// of ssh or the argument of `python3 -c`. In doubt, and for a shell, the answer is false.
bool nl_shell_code_contains(char *const *argv, size_t n_argv, const char *text);

// Returns whether the text starts with a line such as "#!/usr/bin/env bash".
bool nl_shell_is_script(const char *text);

#endif
