// What the files with the rules for one command share. Others use command.h.
#ifndef NODELINK_COMMON_MISTAKES_COMMAND_RULES_H
#define NODELINK_COMMON_MISTAKES_COMMAND_RULES_H

#include "common/mistakes/command.h"
#include "common/shell/program.h"

enum {
    NL_COMMAND_NESTING_MAX = 3,  // levels of `sh -c TEXT` that the rules read
    NL_COMMAND_EXCERPT_SIZE = 64,
};

// What a spec runs, without the wrappers that nodelink adds to a script.
struct nl_command_form {
    enum {
        NL_COMMAND_OPAQUE,  // a Docker operation, a builtin, or an uploaded script
        NL_COMMAND_LINE,    // `text` is the spec's `cmd`
        NL_COMMAND_ARGV,
        NL_COMMAND_SCRIPT,  // `text` is a script, and `argv` its interpreter and arguments
    } kind;
    const char *text;
    const char *interpreter;  // the base name of the program that reads `text`
    char *const *argv;
    size_t n_argv;
};

struct nl_command_form nl_command_form_of(const Nodelink__V1__TaskSpec *spec);

struct nl_command_check {
    const Nodelink__V1__TaskSpec *spec;
    const struct nl_command_context *context;
    struct nl_command_form form;
    struct nl_mistakes *found;
    bool mentions_cron;  // the command may write a crontab
};

// Adds a mistake whose text is formatted.
void nl_command_report(const struct nl_command_check *check, enum nl_mistake_rule rule,
                       enum nl_mistake_level level, const char *fix, const char *format, ...)
    __attribute__((format(printf, 5, 6)));
// Returns the start of `text`, at most `len` bytes, in a form that is safe to print.
const char *nl_command_excerpt(const char *text, size_t len, char out[NL_COMMAND_EXCERPT_SIZE]);

// Returns whether all operands of the program are paths.
bool nl_command_takes_paths(const char *name);
// Returns whether the program's arguments are text, patterns or code.
bool nl_command_takes_text(const char *name);

// These rules read the whole spec.
void nl_command_check_no_shell(const struct nl_command_check *check);
void nl_command_check_parameters(const struct nl_command_check *check);
void nl_command_check_empty_settings(const struct nl_command_check *check);

// These rules read one simple command. `in_shell` is false for the words of `argv`.
void nl_command_check_cron(const struct nl_command_check *check,
                           const struct nl_shell_command *command,
                           const struct nl_shell_program *program);
void nl_command_check_empty_words(const struct nl_command_check *check,
                                  const struct nl_shell_command *command,
                                  const struct nl_shell_program *program, bool in_shell);

#endif
