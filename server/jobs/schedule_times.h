// When a schedule's times come, and which agents are meant then. Reads the state only.
//
// Loop thread.
#ifndef NODELINK_SERVER_JOBS_SCHEDULE_TIMES_H
#define NODELINK_SERVER_JOBS_SCHEDULE_TIMES_H

#include "cluster/state/state.h"

// The first time after `after_ms`; *ret 0: none comes. NL_EINVAL: error says what is wrong with the
// schedule's times.
int nl_schedule_next(const Nodelink__V1__ScheduleRecord *record, uint64_t after_ms, uint64_t *ret,
                     char *error, size_t error_size);

// What to do about the time that has come, or where a schedule with `replan` continues.
struct nl_due {
    uint64_t next_ms;    // where the schedule stands afterwards
    const char *reason;  // why no run begins; NULL: one does
};
int nl_schedule_judge(const Nodelink__V1__ScheduleRecord *record, uint64_t now_ms,
                      struct nl_due *ret, char *error, size_t error_size);

// Whether its due time was missed, and waits for the run of the missed time before it to end.
bool nl_schedule_catches_up(const struct nl_state *state,
                            const Nodelink__V1__ScheduleRecord *record, uint64_t now_ms);

// The agents of its selection on which who has set it may do this. The ids are the state's, the
// array is owned. NL_EINVAL: the selection isn't one; NL_ENOMEM.
int nl_schedule_agents(const struct nl_state *state, const Nodelink__V1__Schedule *schedule,
                       char ***ret, size_t *ret_n, char *error, size_t error_size);

// Whether who has set it may have its check done.
bool nl_schedule_check_ok(const struct nl_state *state, const Nodelink__V1__Schedule *schedule);

#endif
