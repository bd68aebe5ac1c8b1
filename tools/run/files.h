// --output-dir: a folder with a file for each agent, which is there whole or not at all.
#ifndef NODELINK_TOOLS_RUN_FILES_H
#define NODELINK_TOOLS_RUN_FILES_H

#include <stdbool.h>

#include "tools/client/follow.h"
#include "tools/run/spool.h"

// Opens the folder, made if it is missing; -1 with errno.
int nl_run_files_open(const char *path);
// AGENT has what it said on stdout, AGENT@stderr the rest, if there is any; "@partial" behind them:
// not all of it. No id has an @. Files of an earlier run with these names are replaced.
int nl_run_files_write(int folder, const char *agent, struct nl_spool *spool,
                       const struct nl_kept kept[NL_N_STREAMS], bool complete);

#endif
