// Finds the likely mistakes (common/mistakes) of `nodelink apply`.
#ifndef NODELINK_TOOLS_CONFIG_MISTAKES_H
#define NODELINK_TOOLS_CONFIG_MISTAKES_H

#include "tools/config/plan.h"

// Checks the definitions in the files, and the files that are skipped while objects are removed.
// Adds warnings to the plan, or prints errors. Returns an exit code.
int nl_plan_check_mistakes(struct nl_cli *cli, const struct nl_plan *plan,
                           const struct nl_files *files, const struct nl_current *current);

#endif
