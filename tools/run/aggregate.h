// What many agents said, kept until all is over: shown once for all that said the same (-b), as
// differences (--diff), in files (--output-dir), or as JSON.
//
// Memory is bounded: what several said is kept once, and long output is in a file (spool.h).
#ifndef NODELINK_TOOLS_RUN_AGGREGATE_H
#define NODELINK_TOOLS_RUN_AGGREGATE_H

#include <nodelink/v1/control.pb-c.h>
#include <stdint.h>

#include "tools/client/follow.h"
#include "tools/run/json_output.h"
#include "tools/run/spool.h"

struct nl_run_many;
struct nl_run_job;
struct nl_run_aggregate;

// Agents whose commands ended the same way and said the same.
struct nl_run_group;

// Of one agent's task; zeroed it has said nothing.
struct nl_run_captured {
    struct nl_kept kept[NL_N_STREAMS];  // until it is in a group
    struct nl_run_group *group;         // or NULL
    struct nl_run_job *next;            // in it
    bool complete;
};

// Said on stderr if there is no memory, or no folder for the files; then NULL.
struct nl_run_aggregate *nl_run_aggregate_new(struct nl_run_many *m);
void nl_run_aggregate_free(struct nl_run_aggregate *look);

void nl_run_aggregate_add(struct nl_run_job *job, enum nl_stream stream, const uint8_t *data,
                          size_t len);
// What comes now is of another attempt. Only the last one counts.
void nl_run_aggregate_again(struct nl_run_job *job);
// It is over, and nothing more comes. `task`: as last seen; or NULL.
void nl_run_aggregate_end(struct nl_run_job *job, const Nodelink__V1__Task *task);

// For -b and --diff, when all is over.
void nl_run_aggregate_print(struct nl_run_many *m);
// Into the object of a job.
void nl_run_aggregate_json(struct nl_run_aggregate *look, const struct nl_run_job *job,
                           json_t *object);

#endif
