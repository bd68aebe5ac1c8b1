// Where a command goes, and as whom.
#ifndef NODELINK_TOOLS_CORE_TARGET_H
#define NODELINK_TOOLS_CORE_TARGET_H

#include "tools/core/cli.h"

// Fills cli->target from the flags, the environment and the clusters that the user's settings name;
// docs/guides/client.md says which of them counts. Returns an exit code; what is wrong was said.
int nl_target_load(struct nl_cli *cli);
void nl_target_close(struct nl_cli *cli);

// Borrowed; NULL where it is empty, too.
const char *nl_environment(const char *name);

#endif
