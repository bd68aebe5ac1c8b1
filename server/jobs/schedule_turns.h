// Chooses the hosts of a schedule that runs at join or boot (cluster/state/schedule_hosts.h). Only
// reads the state, from which all results borrow. Loop thread.
#ifndef NODELINK_SERVER_JOBS_SCHEDULE_TURNS_H
#define NODELINK_SERVER_JOBS_SCHEDULE_TURNS_H

#include "cluster/state/schedule_hosts.h"
#include "server/auth/rbac.h"

enum {
    NL_TURNS_PER_COMMAND = 10000,  // hosts in each list of a ScheduleFire command
    NL_TURNS_LISTED = 100,
};

// The agents that have arrived after a given number. Schedules share it, so that one look at the
// fleet serves all of them. Starts zeroed; free `list` afterwards.
struct nl_arrivals {
    const struct nl_agent **list;
    size_t n;
    uint64_t after;
};
// Extends the list to all arrivals that the schedule has not handled. May return NL_ENOMEM.
int nl_arrivals_cover(struct nl_arrivals *arrivals, const struct nl_state *state,
                      const Nodelink__V1__ScheduleRecord *record);

// These fill the host lists of `m`, which the caller frees in every case. They return NL_EINVAL
// with a message if the selector is invalid, or NL_ENOMEM.

// Sets m->arrived and the range of arrivals that it covers.
int nl_turns_find_arrived(const struct nl_state *state, const Nodelink__V1__ScheduleRecord *record,
                          const struct nl_arrivals *arrivals, Nodelink__V1__ScheduleFire *m,
                          char *error, size_t error_size);
// Sets m->unselected to the due and failed hosts that the schedule no longer selects.
int nl_turns_find_unselected(const struct nl_state *state,
                             const Nodelink__V1__ScheduleRecord *record,
                             Nodelink__V1__ScheduleFire *m, char *error, size_t error_size);
// Sets m->agents to the due hosts that can start now. If the schedule may not use some of them,
// lists only those, and sets m->reason to the cause.
int nl_turns_find_ready(const struct nl_state *state, const Nodelink__V1__ScheduleRecord *record,
                        Nodelink__V1__ScheduleFire *m, char *error, size_t error_size);

// Returns since when a due host has been able to start, or 0 if none can.
uint64_t nl_turns_ready_since_ms(const struct nl_state *state, const char *schedule);

// A schedule's hosts as a client sees them. Contains pointers into itself.
struct nl_turns_report {
    Nodelink__V1__ScheduleHosts hosts;
    Nodelink__V1__ScheduleHostStatus items[NL_TURNS_LISTED], *pointers[NL_TURNS_LISTED];
};
// Returns NULL if the schedule keeps no state for its hosts. Names only hosts that `who` may see.
Nodelink__V1__ScheduleHosts *nl_turns_report(const struct nl_state *state,
                                             const Nodelink__V1__ScheduleRecord *record,
                                             const struct nl_who *who, struct nl_turns_report *ret);

#endif
