// Formats a task's output for -o json.
#ifndef NODELINK_TOOLS_RUN_JSON_OUTPUT_H
#define NODELINK_TOOLS_RUN_JSON_OUTPUT_H

#include <jansson.h>
#include <stddef.h>
#include <stdint.h>

#include "common/base/buf.h"
#include "tools/run/run.h"

struct nl_run_json_output {
    const struct nl_buf *text[NL_N_STREAMS];  // the start of each stream
    uint64_t bytes[NL_N_STREAMS];             // bytes received
    bool complete;                            // the received bytes are the task's entire output
};

// Returns how many bytes of a stream to keep for the JSON output.
size_t nl_run_json_output_max(const struct nl_run_plan *plan, enum nl_stream stream);
// Returns whether output of this size fits into the JSON object.
bool nl_run_json_output_fits(const struct nl_run_plan *plan, const uint64_t bytes[NL_N_STREAMS]);
#define NL_RUN_JSON_TOO_LONG \
    "the output is too long for -o json; read all of it with nodelink logs, or use --output-dir"
// Whether `bytes` covers everything that the task wrote. `task` may be NULL.
bool nl_run_json_output_all(const Nodelink__V1__Task *task, const uint64_t bytes[NL_N_STREAMS]);
// Adds these JSON fields to `object`: "stdout", "stderr", their "_truncated" flags,
// "output_complete" and, if plan->objects is set, "objects".
void nl_run_json_output_render(json_t *object, const struct nl_run_plan *plan,
                               const struct nl_run_json_output *said, int exit_code);

#endif
