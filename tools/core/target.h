// Determines which cluster a command connects to, and with which credentials.
#ifndef NODELINK_TOOLS_CORE_TARGET_H
#define NODELINK_TOOLS_CORE_TARGET_H

#include "tools/core/cli.h"

// Fills cli->target from the flags, the environment and the user's contexts; docs/guides/client.md
// gives the precedence. Prints any error and returns an exit code.
int nl_target_load(struct nl_cli *cli);
void nl_target_close(struct nl_cli *cli);

// Returns an environment variable (borrowed), or NULL if it is unset or empty.
const char *nl_environment(const char *name);

#endif
