// Finds syntax that only bash understands in a command for a POSIX shell. Pure; any thread.
#ifndef NODELINK_COMMON_SHELL_BASH_H
#define NODELINK_COMMON_SHELL_BASH_H

#include <stddef.h>

struct nl_bash_syntax {
    const char *syntax;  // such as "&>"
    const char *effect;  // what dash does with it, such as "runs the command in the background"
    const char *posix;   // the portable form, such as ">FILE 2>&1"; NULL: there is none
    bool silent;         // dash reports no error, or the command continues after the error
};

// Returns the first silent syntax in `text`, or else the first other one, or else NULL. The result
// is a static object.
const struct nl_bash_syntax *nl_shell_bash_syntax(const char *text);
// The same for a command with these KEY=VALUE variables, which may set $HOSTNAME, for example.
const struct nl_bash_syntax *nl_shell_bash_syntax_with_env(const char *text, char *const *env,
                                                           size_t n_env);
// The same for a host whose /bin/sh is the program `sh`, such as "dash", "busybox" or "bash".
const struct nl_bash_syntax *nl_shell_syntax_missing_in(const char *sh, const char *text);

// Returns whether `text` or `env` appears to set the variable.
bool nl_shell_sets_variable(const char *text, char *const *env, size_t n_env, const char *name);

#endif
