// The selected hosts that a schedule keeps leaving out, and since when.
//
// A schedule with due times stores them in its record whenever a run ends, from feature version 19
// on. A schedule for join or boot stores nothing: it skips its due hosts that are not available.
#ifndef NODELINK_CLUSTER_STATE_SKIPPED_HOSTS_H
#define NODELINK_CLUSTER_STATE_SKIPPED_HOSTS_H

#include "cluster/state/state.h"

// Each query checks the named hosts of up to 20,000 schedules against their selectors.
enum { NL_SKIPPED_NAMED_MAX = 32 };

// Borrows the names from the state.
struct nl_skipped_hosts {
    Nodelink__V1__SkippedHost named[NL_SKIPPED_NAMED_MAX];  // oldest first, then by name
    Nodelink__V1__SkippedHost *pointers[NL_SKIPPED_NAMED_MAX];
    size_t n_named;
    uint32_t count;             // including the hosts that are not named
    uint64_t unnamed_since_ms;  // all of those were skipped since then or longer
};

// Omits the named hosts that were deleted or deselected after the schedule's latest run.
void nl_state_skipped_hosts(const struct nl_state *state,
                            const Nodelink__V1__ScheduleRecord *record,
                            struct nl_skipped_hosts *ret);
// Returns whether that list would have hosts, and its nl_skipped_since_ms. This is cheaper.
bool nl_schedule_skips(const struct nl_state *state, const Nodelink__V1__ScheduleRecord *record,
                       uint64_t *ret_since_ms);
// Returns since when the first of the hosts has been skipped, or 0 if there is none.
uint64_t nl_skipped_since_ms(const struct nl_skipped_hosts *hosts);
// Whether the schedule will start further runs. Otherwise its skipped hosts need no attention.
bool nl_schedule_is_active(const Nodelink__V1__ScheduleRecord *record);

// ---- for cluster/state; each int result is NL_OK or NL_ENOMEM ----

// Takes a finished run into a copy of its schedule's record, which then borrows from `storage`.
int nl_skipped_run_ended(const struct nl_state *state, Nodelink__V1__ScheduleRecord *record,
                         const struct nl_run *run, struct nl_skipped_hosts *storage);
// Called for each finished run. Does nothing unless it retries a run of a schedule.
int nl_skipped_retry_ended(struct nl_state *state, const struct nl_run *run);
void nl_skipped_clear(Nodelink__V1__ScheduleRecord *record);

#endif
