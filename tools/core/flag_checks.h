// Checks a command line for empty and repeated flags. The functions print any error, and return an
// exit code.
#ifndef NODELINK_TOOLS_CORE_FLAG_CHECKS_H
#define NODELINK_TOOLS_CORE_FLAG_CHECKS_H

#include "tools/core/cli.h"

// The inherited flags that --unset removes from a retry, ended by NULL.
extern const char *const NL_REMOVABLE_FLAGS[];

// Refuses an empty value, which usually comes from an unset variable, except for NL_ARG_TEXT.
int nl_flags_refuse_empty(const struct nl_cli *cli, const struct nl_operands *operands);
// Applies the rule empty-value to --env NAME=.
int nl_flags_check_env(const struct nl_cli *cli, const struct nl_operands *operands);
// Applies the rule repeated-flag.
int nl_flags_check_repeats(struct nl_cli *cli, const struct nl_operands *operands,
                           const struct nl_arg_repeats *repeats);

// Owns the commands that nl_flags_join_checks builds. Initialize with {}.
struct nl_joined_checks {
    char *check, *verify;
};
// Replaces the values of a repeated --check or --verify, in `operands` and `options`, with one
// command that passes only if all of them pass.
int nl_flags_join_checks(const struct nl_cli *cli, const struct nl_operands *operands,
                         void *options, struct nl_joined_checks *ret);
void nl_joined_checks_close(struct nl_joined_checks *checks);

#endif
