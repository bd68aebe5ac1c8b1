// Hints for common wrong guesses: the words of other tools, and operands in the wrong form.
#ifndef NODELINK_TOOLS_CORE_HINTS_H
#define NODELINK_TOOLS_CORE_HINTS_H

#include "tools/core/cli.h"

// The command line to use instead of this unknown command; or NULL.
const char *nl_hint_for_command(int argc, char **argv);
// What to type instead of an unknown flag ("serial", "u"), if `sets` has an equivalent; or NULL.
const char *nl_hint_for_flag(const struct nl_arg_set *sets, const char *flag);
// Reports operands of cli->command that show a known mistake. NL_EXIT_OK or NL_EXIT_USAGE.
int nl_hint_check_operands(const struct nl_cli *cli, const struct nl_operands *operands);
// The same for one selector that has the form USER@AGENT.
int nl_hint_check_user_at_host(const struct nl_cli *cli, const char *operand);

#endif
