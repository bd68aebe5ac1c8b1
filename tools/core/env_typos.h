// Detects misspelled NODELINK_* environment variables.
#ifndef NODELINK_TOOLS_CORE_ENV_TYPOS_H
#define NODELINK_TOOLS_CORE_ENV_TYPOS_H

#include "tools/core/cli.h"

// Reports a variable whose name is close to a known one that is not set, and refuses the command if
// a saved cluster or token takes its place. Without a target, the command has failed already, and
// the warning may explain why. Returns an exit code.
int nl_env_typos_check(const struct nl_cli *cli, bool has_target);

#endif
