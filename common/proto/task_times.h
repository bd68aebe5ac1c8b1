// When a task's command ran, in cluster time. Pure.
#ifndef NODELINK_COMMON_PROTO_TASK_TIMES_H
#define NODELINK_COMMON_PROTO_TASK_TIMES_H

#include <nodelink/v1/task.pb-c.h>
#include <stdint.h>

// When a command started, given the agent's report and the interval in which the cluster knows that
// it did. A report far outside the interval comes from a wrong clock, and gives `latest_ms`.
// The state machine uses this, so a change needs a new feature version.
uint64_t nl_timing_start(uint64_t reported_ms, uint64_t earliest_ms, uint64_t latest_ms);
// Replaces the times at which the cluster learned of an ended attempt's start (0: never) and end
// with the times at which its command ran, if the result (or NULL) has them.
void nl_timing_ran(const Nodelink__V1__TaskResult *result, uint64_t dispatched_ms,
                   uint64_t *started_ms, uint64_t *finished_ms);

#endif
