// Collects the output of many agents until the run ends, then shows it grouped by identical output
// (-b), as differences (--diff), in files (--output-dir) or as JSON.
//
// Memory is bounded: identical output is stored once, and long output is kept in a file (spool.h).
#ifndef NODELINK_TOOLS_RUN_AGGREGATE_H
#define NODELINK_TOOLS_RUN_AGGREGATE_H

#include <nodelink/v1/control.pb-c.h>
#include <stdint.h>

#include "tools/client/follow.h"
#include "tools/output/spool.h"
#include "tools/run/json_output.h"

struct nl_run_many;
struct nl_run_job;
struct nl_run_aggregate;

// Agents whose commands had the same result and the same output.
struct nl_run_group;

// The output of one agent's task. Zeroed means no output.
struct nl_run_captured {
    struct nl_kept kept[NL_N_STREAMS];  // used until the task joins a group
    struct nl_run_group *group;         // or NULL
    struct nl_run_job *next;            // the next job in the group
    bool complete;
    bool too_long;  // for -o json, and no file has all of it
    bool has_file;  // in the --output-dir directory
};

// Returns NULL and prints an error if memory runs out or the output folder is unusable.
struct nl_run_aggregate *nl_run_aggregate_new(struct nl_run_many *m);
void nl_run_aggregate_free(struct nl_run_aggregate *look);

void nl_run_aggregate_add(struct nl_run_job *job, enum nl_stream stream, const uint8_t *data,
                          size_t len);
// Discards the output so far, because a new attempt has started and only the last one counts.
void nl_run_aggregate_again(struct nl_run_job *job);
// Call this when the task has ended and no more output follows. `task` is its last known record, or
// NULL.
void nl_run_aggregate_end(struct nl_run_job *job, const Nodelink__V1__Task *task);

// Call this after the run. In the --output-dir directory, renames the earlier files of the agents
// that produced no file in this run.
void nl_run_aggregate_rename_stale(struct nl_run_many *m);
// Prints the result for -b and --diff after all tasks have ended.
void nl_run_aggregate_print(struct nl_run_many *m);
// Adds the job's output to its JSON object.
void nl_run_aggregate_json(struct nl_run_aggregate *look, const struct nl_run_job *job,
                           json_t *object);

#endif
