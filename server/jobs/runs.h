// The leader sees to it that runs go on when time has passed, and that schedules fire. Does nothing
// while another node leads; whatever it has not done, the next leader finds in the state.
//
// Loop thread.
#ifndef NODELINK_SERVER_JOBS_RUNS_H
#define NODELINK_SERVER_JOBS_RUNS_H

#include "server/base/parts.h"

struct nl_runs *nl_runs_new(struct nl_server *server);  // NULL: no memory
void nl_runs_start(struct nl_runs *runs);               // the cluster is open
// Does nothing any more; before the cluster closes. NULL is allowed.
void nl_runs_stop(struct nl_runs *runs);
// Nothing may be in flight. The handle is gone when the loop has turned. NULL is allowed.
void nl_runs_close(struct nl_runs *runs);
void nl_runs_on_effect(struct nl_runs *runs, const struct nl_effect *effect);
void nl_runs_on_role(struct nl_runs *runs, enum nl_cluster_role role);

// The command for a run of the schedule: for the time that has come, or, with `run_id`, now. Points
// into the state and to `error`; to be closed after NL_OK. NL_EINVAL, NL_EFULL (there may be room
// soon): error says why not; NL_ENOMEM.
int nl_runs_command(struct nl_server *server, const Nodelink__V1__ScheduleRecord *record,
                    const char *run_id, Nodelink__V1__ScheduleFire *m, char *error,
                    size_t error_size);
void nl_runs_command_close(Nodelink__V1__ScheduleFire *m);

#endif
