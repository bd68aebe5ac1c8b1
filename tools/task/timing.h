// Prints how long each phase of a task took, as text or JSON.
#ifndef NODELINK_TOOLS_TASK_TIMING_H
#define NODELINK_TOOLS_TASK_TIMING_H

#include "tools/core/cli.h"

void nl_task_timing_print(const struct nl_cli *cli, const Nodelink__V1__GetTaskReply *reply);

#endif
