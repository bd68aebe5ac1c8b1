// Checks a request to change a schedule, which may belong to someone else. Loop thread.
#ifndef NODELINK_SERVER_CONTROL_CONFIG_SCHEDULE_RIGHTS_H
#define NODELINK_SERVER_CONTROL_CONFIG_SCHEDULE_RIGHTS_H

#include "server/control/config/prepare.h"
#include "server/jobs/work_access.h"

enum nl_schedule_intent {
    NL_SCHEDULE_TO_PAUSE,   // also the first check for resuming it or starting a run
    NL_SCHEDULE_TO_REPLACE  // or to remove
};
// Returns the schedule if `who` may do this with it. Otherwise sets *problem and returns NULL.
// `index` may be NULL.
const Nodelink__V1__ScheduleRecord *nl_schedule_find(const struct nl_state *state,
                                                     const struct nl_who *who, const char *name,
                                                     enum nl_schedule_intent intent,
                                                     const struct nl_host_index *index,
                                                     struct nl_problem *problem);

// Returns whether `who` may resume the schedule or start a run of it now. If not, sets *problem.
// *ret_role is the role that allows it, or NULL for the owner and for an admin token.
bool nl_schedule_may_start(const struct nl_state *state, const struct nl_who *who,
                           const Nodelink__V1__Schedule *schedule, const char **ret_role,
                           struct nl_problem *problem);

#endif
