// Each pause of a run has a number, from feature version 17 on. A request to resume can name that
// number, so that it never ends a later pause (RunChange.if_pause).
#ifndef NODELINK_CLUSTER_STATE_RUN_PAUSES_H
#define NODELINK_CLUSTER_STATE_RUN_PAUSES_H

#include "cluster/state/state.h"

// A hold skips this many numbers. The run may have used the next ones after its data was saved.
#define NL_RUN_PAUSES_SKIPPED 1000u

// Returns the number of the run's current pause or hold, or 0 if there is none.
static inline uint32_t nl_run_pause(const struct nl_state *state, const struct nl_run *run) {
    bool paused = run->finished_ms == 0 && (run->state == NL_RUN_PAUSED || run->held);
    return paused && nl_state_has_shells(state) ? run->last_pause + 1 : 0;
}

// Returns true if the run has finished a batch and waits for a user to approve the next one.
static inline bool nl_run_awaits_approval(const struct nl_run *run) {
    return run->state == NL_RUN_PAUSED && run->resume_ms == 1;  // see end_batch in run_steps.c
}

#endif
