// --diff: compares two outputs with the diff program.
#ifndef NODELINK_TOOLS_OUTPUT_DIFF_H
#define NODELINK_TOOLS_OUTPUT_DIFF_H

#include "tools/output/spool.h"

struct nl_run_diff {
    struct nl_spool *spool;
    const struct nl_kept *from, *to;
    const char *from_name, *to_name;
    bool color;
};
// Prints the difference on stdout. Errors include NL_ECLOSED if stdout is closed, NL_ENOTFOUND if
// diff is not installed, and NL_EIO.
int nl_run_diff(const struct nl_run_diff *diff);

#endif
