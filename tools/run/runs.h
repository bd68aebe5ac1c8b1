// `nodelink run list` and the like: runs that the cluster carries out.
#ifndef NODELINK_TOOLS_RUN_RUNS_H
#define NODELINK_TOOLS_RUN_RUNS_H

#include "tools/run/run.h"

// --retry-failed: again where that run did not succeed. Exit codes as of `run`.
int nl_run_retry(struct nl_cli *cli, struct nl_run_plan *plan, const struct nl_operands *operands);

#endif
