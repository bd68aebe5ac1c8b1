// Splits a task's lifetime into phases, using the times that the cluster records. Pure.
#ifndef NODELINK_COMMON_TRACE_TIMING_H
#define NODELINK_COMMON_TRACE_TIMING_H

#include <nodelink/v1/command.pb-c.h>
#include <stddef.h>
#include <stdint.h>

// The recorded times of a task, in milliseconds since the epoch by the cluster's clock. A time is 0
// until its event has happened. Pointers are borrowed.
struct nl_timing {
    uint64_t created_ms, dispatched_ms, started_ms, finished_ms;  // of the latest attempt
    uint32_t attempt;
    bool ended;
    const Nodelink__V1__TaskResult *result;       // or NULL
    const Nodelink__V1__AttemptRecords *earlier;  // or NULL
    uint64_t now_ms;                              // the end of phases that are still open
};

enum nl_phase_kind {
    NL_PHASE_WAIT,      // the task's agent was disconnected or paused
    NL_PHASE_DISPATCH,  // from dispatch to the start of the command
    NL_PHASE_RUN,
    NL_PHASE_REPORT,  // from the end of the command until the cluster recorded it
};
const char *nl_phase_name(enum nl_phase_kind kind);  // "wait"

struct nl_phase {
    enum nl_phase_kind kind;
    uint32_t attempt;
    uint64_t from_ms, to_ms;
    bool open;                               // still in progress
    const Nodelink__V1__TaskResult *result;  // set only for NL_PHASE_RUN
};

// Writes up to `max` phases in time order and returns their number. Finished phases of zero length
// are omitted, except for RUN.
size_t nl_timing_phases(const struct nl_timing *timing, struct nl_phase *out, size_t max);

#endif
