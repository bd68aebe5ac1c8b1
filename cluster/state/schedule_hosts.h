// The state of each host in a schedule that runs at join or boot, from feature version 17 on.
//
// An arrival makes a host due. The leader gives a due host its turn, in a run, once the host is
// connected and not paused. The turn leaves it done or failed. If the command certainly did not
// start because the host became unavailable, the host is due again.
#ifndef NODELINK_CLUSTER_STATE_SCHEDULE_HOSTS_H
#define NODELINK_CLUSTER_STATE_SCHEDULE_HOSTS_H

#include "cluster/state/state.h"

enum {
    NL_SCHEDULE_HOSTS_MAX = 1000000,  // records of all schedules together
    NL_SCHEDULE_HOST_KEY_SIZE = NL_STATE_ACCESS_NAME_MAX + NL_STATE_ID_MAX + 2,
};

enum nl_turn { NL_TURN_DUE, NL_TURN_RUNNING, NL_TURN_FAILED, NL_TURN_DONE, NL_TURNS };

enum nl_turn nl_host_turn(const Nodelink__V1__ScheduleHost *host);
char *nl_host_agent_id(const Nodelink__V1__ScheduleHost *host);
// The number of the agent's latest join or boot, as the schedule asks; 0: there was none.
uint64_t nl_schedule_arrival_of(const Nodelink__V1__ScheduleRecord *record,
                                const struct nl_agent *agent);
// Whether a due host can have its turn now.
bool nl_agent_is_available(const struct nl_agent *agent);

// NULL: the schedule has never been due on this host.
const Nodelink__V1__ScheduleHost *nl_state_schedule_host(const struct nl_state *state,
                                                         const char *schedule, const char *agent);
// The schedule's hosts in one state. NULL begins and ends. Each step takes O(log n) at most.
const Nodelink__V1__ScheduleHost *nl_state_schedule_host_next(
    const struct nl_state *state, const char *schedule, enum nl_turn turn,
    const Nodelink__V1__ScheduleHost *after);
// Takes time in proportion to the result.
uint32_t nl_state_schedule_host_count(const struct nl_state *state, const char *schedule,
                                      enum nl_turn turn);
// Whether a host's latest result is a failure, even if that host is due or running again.
bool nl_schedule_has_failed_host(const struct nl_state *state, const char *schedule);

// ---- for cluster/state; each int result is NL_OK or NL_ENOMEM ----

uint64_t nl_schedule_host_order(const void *message);
// Copies the host's record, or starts an empty one whose key is in `key`.
Nodelink__V1__ScheduleHost nl_schedule_host_copy(const struct nl_state *state, const char *schedule,
                                                 const char *agent,
                                                 char key[NL_SCHEDULE_HOST_KEY_SIZE]);
// Whether the record exists already, or there is room for another one.
bool nl_schedule_host_fits(const struct nl_state *state, const Nodelink__V1__ScheduleHost *host);
// Stores the record if it fits. Deletes it instead if it has neither a turn nor a result.
int nl_schedule_host_put(struct nl_state *state, const Nodelink__V1__ScheduleHost *host);
int nl_schedule_host_delete(struct nl_state *state, const Nodelink__V1__ScheduleHost *host);
int nl_schedule_hosts_clear(struct nl_state *state, const char *schedule);
// Calls `visit`, which may change or delete the record, for each schedule in which the agent has
// this state.
typedef int (*nl_schedule_host_cb)(struct nl_state *state, const char *schedule,
                                   const Nodelink__V1__ScheduleHost *host);
int nl_agent_each_schedule(struct nl_state *state, const char *agent, enum nl_turn turn,
                           nl_schedule_host_cb visit);

#endif
