// Finds the program that a simple command starts, and looks at its arguments. Pure; any thread.
#ifndef NODELINK_COMMON_SHELL_PROGRAM_H
#define NODELINK_COMMON_SHELL_PROGRAM_H

#include "common/shell/scan.h"

// It points into a command.
struct nl_shell_program {
    const char *name;  // without its directory; empty if the command has only assignments
    size_t index;      // of the name among the command's words
    const struct nl_shell_word *args;
    size_t n_args;
};

// Skips assignments, and wrappers such as `sudo -u USER`, `env` and `timeout 5`.
struct nl_shell_program nl_shell_program_of(const struct nl_shell_command *command);

// Returns whether `name` is one of the words in `list`, which single spaces separate.
bool nl_shell_name_in(const char *name, const char *list);
// Returns whether the program with this base name reads the POSIX shell language.
bool nl_shell_is_shell(const char *name);
// Returns whether the word has the form NAME=VALUE.
bool nl_shell_is_assignment(const char *word);

// Returns whether the word is a group of short options, such as "-rf", with one of `letters`.
bool nl_shell_is_option(const char *word, const char *letters);
// Returns whether an argument is such a group.
bool nl_shell_has_option(const struct nl_shell_program *program, const char *letters);
// Returns whether an argument, or its part before '=', is one of the words in `list`.
bool nl_shell_has_argument(const struct nl_shell_program *program, const char *list);

// Returns the index of a shell's first argument that is not an option, or n_args.
size_t nl_shell_first_operand(const struct nl_shell_program *shell);
// Returns TEXT if the program is `SHELL -c TEXT` or `su -c TEXT`, or else NULL.
const struct nl_shell_word *nl_shell_inline_text(const struct nl_shell_program *program);

#endif
