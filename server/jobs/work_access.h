// Decides who may see, stop and start runs and schedules, and who may see failures. Besides the
// owner, that is every user whose roles give the permission on all hosts of the work.
//
// The host of --before and --after does not count for seeing and stopping, because teams share a
// load balancer. Its tasks and their output keep their own rules, and starting needs that host too.
//
// Deleted hosts have no labels and do not count, so a team keeps its rollout when one host
// disappears. Work with no remaining host needs the permission on all agents. Loop thread.
#ifndef NODELINK_SERVER_JOBS_WORK_ACCESS_H
#define NODELINK_SERVER_JOBS_WORK_ACCESS_H

#include <nodelink/v1/failures.pb-c.h>

#include "server/jobs/host_index.h"

// `verb` is "view" or "cancel". `index` may be NULL. A lack of memory denies access.
bool nl_run_allows(const struct nl_state *state, const struct nl_who *who, const char *verb,
                   const struct nl_run *run);
bool nl_schedule_allows(const struct nl_state *state, const struct nl_who *who, const char *verb,
                        const Nodelink__V1__Schedule *schedule, const struct nl_host_index *index);

// ---- resuming and starting ----

struct nl_start_check {
    const char *role;  // that allows it; NULL for the owner and for an admin token
    char why[NL_ACCESS_WHY];
    // After NL_EPERM: the missing permission, for the audit log.
    const char *verb;
    char agent[NL_STATE_ID_MAX + 1], host_user[257];
};
// Work always runs with its owner's permissions, so others may resume or start it only if they
// could run the same commands on its hosts themselves. These return NL_OK or NL_EPERM. The second
// also returns NL_EINVAL if the schedule cannot be planned, or NL_ENOMEM.
int nl_run_check_starter(const struct nl_state *state, const struct nl_who *who,
                         const struct nl_run *run, struct nl_start_check *ret);
int nl_schedule_check_starter(const struct nl_state *state, const struct nl_who *who,
                              const Nodelink__V1__Schedule *schedule, struct nl_start_check *ret);

// ---- lists ----

// Filters the list of one request. For a user who is limited to some hosts, that can take longer
// than one event loop iteration may. The viewer then stops deciding and keeps its decisions, and
// the caller builds the list again in the next iteration.
struct nl_viewer;

// Viewers share their decisions and their index of the hosts, until nl_state_scope_version changes.
// Otherwise each page of a list would have to look at all hosts again.
struct nl_view_cache;
void nl_view_cache_unref(struct nl_view_cache *cache);  // NULL is allowed

// *cache is a reference or NULL, and is replaced if it is out of date. NULL: no memory.
struct nl_viewer *nl_viewer_new(const struct nl_state *state, struct nl_view_cache **cache);
void nl_viewer_free(struct nl_viewer *viewer);
// Starts a pass over the list. The viewer borrows the arguments until the pass ends.
void nl_viewer_begin(struct nl_viewer *viewer, const struct nl_state *state,
                     const struct nl_who *who);
// NL_OK if all answers of this pass are valid. NL_EAGAIN if another pass is needed, or NL_ENOMEM.
int nl_viewer_status(const struct nl_viewer *viewer);

bool nl_viewer_sees_run(struct nl_viewer *viewer, const struct nl_run *run);
bool nl_viewer_sees_schedule(struct nl_viewer *viewer, const Nodelink__V1__Schedule *schedule);
// Returns the failure's agents as the user may see them, or NULL if the failure is hidden. A
// failure on several hosts is visible with any of them, as the tasks on that host would have been.
// The text is valid until the pass ends.
const char *nl_viewer_failure_agents(struct nl_viewer *viewer,
                                     const Nodelink__V1__Failure *failure);

#endif
