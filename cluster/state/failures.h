// Failure records. The command that causes a failure also records it.
#ifndef NODELINK_CLUSTER_STATE_FAILURES_H
#define NODELINK_CLUSTER_STATE_FAILURES_H

#include <nodelink/v1/failures.pb-c.h>

#include "cluster/state/state.h"

enum {
    // Above this number of records, the schedule or user with the most records loses its oldest
    // one.
    NL_FAILURES_MAX = 20000,
    NL_FAILURE_TEXT_SIZE = 400,    // longer commands, reasons and selectors are cut
    NL_FAILURE_DROPPED_MAX = 100,  // maximum length of ScheduleFire.dropped
};

// The newest failure with a lower sequence number, or NULL.
const Nodelink__V1__Failure *nl_state_failure_before(const struct nl_state *state,
                                                     uint64_t sequence);
// Whether this command would remove a record.
bool nl_state_prunes_failures(const struct nl_state *state, const Nodelink__V1__TaskPrune *m);
// Returns when the cluster reached feature version 16, from which on failures are recorded. Returns
// 0 if the cluster has no history from before that version, and UINT64_MAX if it has not reached
// that version yet.
uint64_t nl_state_plans_since_ms(const struct nl_state *state);
// Sets `recorded_after_ms` (when the recording of failures started) and `complete_after_ms` (the
// time after which no failure is missing) in the reply.
void nl_state_failure_coverage(const struct nl_state *state, uint64_t now_ms,
                               Nodelink__V1__ListFailuresReply *reply);

#endif
