// Computes when a schedule is due and which agents it selects. Only reads the state.
//
// Loop thread.
#ifndef NODELINK_SERVER_JOBS_SCHEDULE_TIMES_H
#define NODELINK_SERVER_JOBS_SCHEDULE_TIMES_H

#include "cluster/state/state.h"
#include "server/auth/rbac.h"
#include "server/jobs/host_index.h"

// Sets *ret to the first due time after `after_ms`, or to 0 if there is none. NL_EINVAL with a
// message: the schedule's times are invalid.
int nl_schedule_next(const Nodelink__V1__ScheduleRecord *record, uint64_t after_ms, uint64_t *ret,
                     char *error, size_t error_size);

// The decision for a due time, or the time at which a schedule with `replan` continues.
struct nl_due {
    uint64_t next_ms;    // the schedule's next due time
    const char *reason;  // why no run starts; NULL: a run starts
};
int nl_schedule_judge(const Nodelink__V1__ScheduleRecord *record, uint64_t now_ms,
                      struct nl_due *ret, char *error, size_t error_size);

// Whether its due time was missed, and waits for the run of the missed time before it to end.
bool nl_schedule_catches_up(const struct nl_state *state,
                            const Nodelink__V1__ScheduleRecord *record, uint64_t now_ms);

// Lists the agents that match the selector and on which the owner may run the command. The array is
// owned, and the ids point into the state. NL_EINVAL with a message; NL_ENOMEM.
int nl_schedule_agents(const struct nl_state *state, const Nodelink__V1__Schedule *schedule,
                       char ***ret, size_t *ret_n, char *error, size_t error_size);
// The same with an index, or NULL. The ids then point into the index, and are sorted by strcmp.
int nl_schedule_agents_in(const struct nl_state *state, const struct nl_host_index *index,
                          const Nodelink__V1__Schedule *schedule, char ***ret, size_t *ret_n,
                          char *error, size_t error_size);
// As nl_schedule_agents, but only those that have joined or booted (nl_schedule_awaits).
int nl_schedule_arrivals(const struct nl_state *state, const Nodelink__V1__ScheduleRecord *record,
                         char ***ret, size_t *ret_n, char *error, size_t error_size);

// Sets m->dropped to the hosts that the selector names, outside of groups, and that are not among
// m->agents, which must still be in the order of nl_schedule_agents. The array is one owned block.
// NL_ENOMEM.
int nl_schedule_dropped(const struct nl_state *state, const Nodelink__V1__Schedule *schedule,
                        Nodelink__V1__ScheduleFire *m);

struct nl_who nl_schedule_owner(const Nodelink__V1__Schedule *schedule);
// Whether the schedule's owner may run its check.
bool nl_schedule_check_ok(const struct nl_state *state, const Nodelink__V1__Schedule *schedule);

#endif
