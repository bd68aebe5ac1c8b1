// --output-dir: a folder with one file for each agent. Each file is written atomically.
#ifndef NODELINK_TOOLS_OUTPUT_FILES_H
#define NODELINK_TOOLS_OUTPUT_FILES_H

#include "tools/client/follow.h"
#include "tools/output/spool.h"

// Opens the folder, creating it if necessary. Returns -1 with errno on failure.
int nl_run_files_open(const char *path);
// Writes stdout to AGENT, and stderr, if any, to AGENT@stderr. The suffix "@partial" marks
// incomplete output. Agent ids cannot contain @. Replaces files of an earlier run with these names.
// Earlier files get the suffix "@previous" instead if `kept` is NULL, or if they are complete and
// the new output is not.
int nl_run_files_write(int folder, const char *agent, struct nl_spool *spool,
                       const struct nl_kept *kept, bool complete);
// Returns whether the directory has any saved output of the agent: in the files for complete output
// if `complete` is set, and otherwise in those for partial output.
bool nl_run_files_exist(int folder, const char *agent, bool complete);

#endif
