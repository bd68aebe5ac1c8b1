// Carries another program's connection, such as rsync's, between this process's standard input and
// output and a private task. A stall in one direction does not block the other.
#ifndef NODELINK_TOOLS_SSH_STREAM_H
#define NODELINK_TOOLS_SSH_STREAM_H

#include "tools/run/run.h"

enum { NL_EXIT_SSH = 255 };  // nodelink failed, as opposed to the remote command

// Returns the default run options for a stream. The caller adds the user and the command.
struct nl_run_options nl_stream_options(void);
// Completes the plan's spec and opens plan->client. `kind` is the value of the task's label.
// Reports a failure on stderr.
bool nl_stream_prepare(const struct nl_cli *cli, struct nl_run_plan *plan, const char *kind);
// Prepares and runs the command or builtin of the plan's spec. Returns the command's exit code, 130
// after Ctrl-C, or NL_EXIT_SSH.
int nl_stream_run(struct nl_cli *cli, struct nl_run_plan *plan, const char *agent,
                  const char *kind);

#endif
