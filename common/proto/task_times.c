#include "common/proto/task_times.h"

enum { SKEW_MS = 5000 };  // how far an agent's clock may lag and still be trusted

uint64_t nl_timing_start(uint64_t reported_ms, uint64_t earliest_ms, uint64_t latest_ms) {
    if (reported_ms == 0 || reported_ms > latest_ms || reported_ms + SKEW_MS < earliest_ms) {
        return latest_ms;
    }
    return reported_ms > earliest_ms ? reported_ms : earliest_ms;
}

// The difference between the agent's timestamps is the correct duration even if its clock is wrong.
void nl_timing_ran(const Nodelink__V1__TaskResult *result, uint64_t dispatched_ms,
                   uint64_t *started_ms, uint64_t *finished_ms) {
    if (result == NULL || result->started_ms == 0 || result->finished_ms < result->started_ms ||
        dispatched_ms == 0 || *finished_ms < dispatched_ms) {
        return;
    }
    uint64_t took = result->finished_ms - result->started_ms;
    took = took < *finished_ms - dispatched_ms ? took : *finished_ms - dispatched_ms;
    uint64_t latest = *finished_ms - took;
    latest = *started_ms >= dispatched_ms && *started_ms < latest ? *started_ms : latest;
    *started_ms = nl_timing_start(result->started_ms, dispatched_ms, latest);
    *finished_ms = *started_ms + took;
}
