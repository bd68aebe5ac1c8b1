// Computes when a schedule is due and which agents it selects. Only reads the state.
//
// Loop thread.
#ifndef NODELINK_SERVER_JOBS_SCHEDULE_TIMES_H
#define NODELINK_SERVER_JOBS_SCHEDULE_TIMES_H

#include "cluster/state/state.h"
#include "common/selector/trust.h"
#include "server/auth/rbac.h"
#include "server/jobs/host_index.h"

// Sets *ret to the first due time after `after_ms`, or to 0 if there is none. NL_EINVAL with a
// message: the schedule's times are invalid.
int nl_schedule_next(const Nodelink__V1__ScheduleRecord *record, uint64_t after_ms, uint64_t *ret,
                     char *error, size_t error_size);

// The decision for a due time: whether a run starts, and when the schedule is next due. If the
// record's due time is out of date (`replan`), only the next due time is computed.
struct nl_due {
    uint64_t next_ms;    // the schedule's next due time
    const char *reason;  // why no run starts; NULL: a run starts
    // Why no run will start for longer than the schedule's times say, and the next step; or NULL.
    const char *blocked;
    bool blocked_by_cluster;
};
int nl_schedule_judge(const Nodelink__V1__ScheduleRecord *record, uint64_t now_ms,
                      struct nl_due *ret, char *error, size_t error_size);

// Returns whether the schedule is catching up on a missed due time, and must first wait for the run
// of the previous missed time to end.
bool nl_schedule_catches_up(const struct nl_state *state,
                            const Nodelink__V1__ScheduleRecord *record, uint64_t now_ms);

// Lists the agents that match the selector and on which the owner may run the command. The array is
// owned, and the ids point into the state. NL_EINVAL with a message; NL_ENOMEM.
int nl_schedule_agents(const struct nl_state *state, const Nodelink__V1__Schedule *schedule,
                       char ***ret, size_t *ret_n, char *error, size_t error_size);
// Like nl_schedule_agents, but the ids are sorted by strcmp, which is faster. Uses `index` unless
// it is NULL, and the ids then point into the index.
int nl_schedule_agents_in(const struct nl_state *state, const struct nl_host_index *index,
                          const Nodelink__V1__Schedule *schedule, char ***ret, size_t *ret_n,
                          char *error, size_t error_size);

// The progress of nl_schedule_agents_step. Initialize it to zero, and free both arrays afterwards.
struct nl_host_search {
    char **ids;  // found so far
    size_t n;
    char **candidates;
    size_t n_candidates, examined;
    char untrusted[NL_SELECTOR_TRUST_WHY];
};
// Does a few milliseconds of nl_schedule_agents_in. Returns 1 if there is more to do.
int nl_schedule_agents_step(const struct nl_state *state, const struct nl_host_index *index,
                            const Nodelink__V1__Schedule *schedule, struct nl_host_search *search,
                            char *error, size_t error_size);

// Sets m->dropped to the hosts that the selector names directly, not through a group, but that are
// missing from m->agents. m->agents must still be in the order of nl_schedule_agents. The caller
// frees the array as one block. May return NL_ENOMEM.
int nl_schedule_dropped(const struct nl_state *state, const Nodelink__V1__Schedule *schedule,
                        Nodelink__V1__ScheduleFire *m);

struct nl_who nl_schedule_owner(const Nodelink__V1__Schedule *schedule);
// Returns whether the schedule's owner may run its health check.
bool nl_schedule_check_ok(const struct nl_state *state, const Nodelink__V1__Schedule *schedule);

#endif
