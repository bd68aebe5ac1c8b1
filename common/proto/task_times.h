// Estimates when a task's command started and ended, by the cluster's clock. Pure.
#ifndef NODELINK_COMMON_PROTO_TASK_TIMES_H
#define NODELINK_COMMON_PROTO_TASK_TIMES_H

#include <nodelink/v1/task.pb-c.h>
#include <stdint.h>

// Returns a command's start time, given the time that the agent reported and the interval in which
// the cluster knows that it started. A report far outside the interval comes from a wrong clock, so
// `latest_ms` is used. The state machine calls this, so a change needs a new feature version.
uint64_t nl_timing_start(uint64_t reported_ms, uint64_t earliest_ms, uint64_t latest_ms);
// On entry, *started_ms (0: never) and *finished_ms are the times at which the cluster learned of a
// finished attempt's start and end. Replaces them with the times at which the command really ran,
// if `result` has those. `result` may be NULL.
void nl_timing_ran(const Nodelink__V1__TaskResult *result, uint64_t dispatched_ms,
                   uint64_t *started_ms, uint64_t *finished_ms);

#endif
