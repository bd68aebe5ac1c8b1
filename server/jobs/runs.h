// The leader's timer that advances runs and fires schedules. It does nothing on other nodes. A new
// leader finds any unfinished work in the replicated state.
//
// Loop thread.
#ifndef NODELINK_SERVER_JOBS_RUNS_H
#define NODELINK_SERVER_JOBS_RUNS_H

#include "server/base/parts.h"

struct nl_runs *nl_runs_new(struct nl_server *server);  // NULL: no memory
void nl_runs_start(struct nl_runs *runs);               // call when the cluster is open
// Stops all work. Call it before the cluster closes. NULL is allowed.
void nl_runs_stop(struct nl_runs *runs);
// No proposal may be in flight. The handle is freed in the next loop iteration. NULL is allowed.
void nl_runs_close(struct nl_runs *runs);
void nl_runs_on_effect(struct nl_runs *runs, const struct nl_effect *effect);
void nl_runs_on_role(struct nl_runs *runs, enum nl_cluster_role role);

// Builds the command that fires a schedule for its due time or, with `run_id`, immediately. `m`
// points into the state and to `error`. After NL_OK, close it with nl_runs_command_close. Returns
// NL_EINVAL or NL_EFULL with a message, or NL_ENOMEM. NL_EFULL means that capacity may be available
// soon.
int nl_runs_command(struct nl_server *server, const Nodelink__V1__ScheduleRecord *record,
                    const char *run_id, Nodelink__V1__ScheduleFire *m, char *error,
                    size_t error_size);
void nl_runs_command_close(Nodelink__V1__ScheduleFire *m);

#endif
