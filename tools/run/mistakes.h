// Finds the likely mistakes (common/mistakes) of a command line that starts or saves a command.
#ifndef NODELINK_TOOLS_RUN_MISTAKES_H
#define NODELINK_TOOLS_RUN_MISTAKES_H

#include "tools/core/warnings.h"
#include "tools/run/run.h"

// Checks the plan's command, its health checks and this process's standard input.
void nl_run_find_mistakes(const struct nl_cli *cli, struct nl_run_plan *plan,
                          struct nl_mistakes *ret);
// Reports the mistakes of a command for one agent. Returns an exit code. With several agents,
// nl_select_agents reports them.
int nl_run_report_mistakes(struct nl_cli *cli, const char *agent, struct nl_mistakes *found);
// Refuses a command that a 0.5.0 agent would misread, while a 0.5.0 node could pass it on. A
// request without agents may run on any. `job` may be NULL. Returns an exit code.
int nl_run_check_older_shell(const struct nl_cli *cli, const Nodelink__V1__RunPlan *request,
                             const Nodelink__V1__JobSet *job);
// Before a job or schedule is saved: adds --no-warn to the spec, and checks the standard input.
// Returns an exit code.
int nl_run_check_saved_command(struct nl_cli *cli, struct nl_run_plan *plan);

// Call this if a run on several hosts has --keep. Returns an exit code.
int nl_run_report_unused_keep(struct nl_cli *cli);
// Call this if the input for many hosts has turned out to be empty. Returns an exit code.
int nl_run_report_empty_upload(struct nl_cli *cli, const struct nl_run_plan *plan);
// After a run: warns if input has arrived in a pipe that was still empty when the run started.
void nl_run_report_late_input(struct nl_cli *cli, const struct nl_run_plan *plan);

#endif
