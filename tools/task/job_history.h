// The recent results of saved jobs, for `job list` and `job show`. A start of a job is a run, or a
// single task if the job ran on one named host without rollout rules.
#ifndef NODELINK_TOOLS_TASK_JOB_HISTORY_H
#define NODELINK_TOOLS_TASK_JOB_HISTORY_H

#include "tools/core/cli.h"
#include "tools/core/format.h"

struct nl_job_history {
    struct nl_job_start *starts;  // newest first
    size_t n;
    bool known;  // false if the request failed
    ProtobufCMessage *runs, *tasks;
};

// Reads the recent starts of one job, or the latest start of every job if `name` is empty. A
// failure prints a warning. Close *ret in every case.
void nl_job_history_read(struct nl_cli *cli, const char *name, struct nl_job_history *ret);
void nl_job_history_close(struct nl_job_history *history);

// Adds a cell with the job's last result, such as "failed, 3m12s ago".
void nl_job_history_add_cell(const struct nl_job_history *history, const char *job,
                             struct nl_table *table);
// Prints an empty line and a table of the starts, if there are any.
void nl_job_history_print(const struct nl_job_history *history);

#endif
