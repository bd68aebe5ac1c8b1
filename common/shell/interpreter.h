// The #! line of a command. Pure; any thread.
#ifndef NODELINK_COMMON_SHELL_INTERPRETER_H
#define NODELINK_COMMON_SHELL_INTERPRETER_H

enum { NL_INTERPRETER_SIZE = 256 };  // Linux also reads only this much of the line

// As for the kernel, all that follows the program is one argument.
struct nl_interpreter {
    const char *script;  // the text from the #! line on
    char program[NL_INTERPRETER_SIZE], argument[NL_INTERPRETER_SIZE];
};

// Returns whether `text` starts with a #! line, after optional white space.
bool nl_interpreter_of(const char *text, struct nl_interpreter *ret);
// Returns the base name of the shell that the line starts, also through env, or "" if it starts
// another program. The result is a static string.
const char *nl_interpreter_shell(const struct nl_interpreter *line);
// Returns whether the line starts this shell, without options.
bool nl_interpreter_is_only(const struct nl_interpreter *line, const char *shell);

#endif
