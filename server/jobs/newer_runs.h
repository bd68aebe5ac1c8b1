// Keeps a retry from undoing a later run of its deployment. Only reads the state. Loop thread.
#ifndef NODELINK_SERVER_JOBS_NEWER_RUNS_H
#define NODELINK_SERVER_JOBS_NEWER_RUNS_H

#include "server/auth/rbac.h"

enum { NL_NEWER_RUN_NAME_SIZE = NL_STATE_ID_MAX + 16, NL_NEWER_LIST_SIZE = 200 };

// Hosts on which the deployment's latest success is that of a later run with other work.
struct nl_newer_hosts {
    size_t count, named;
    char list[NL_NEWER_LIST_SIZE];        // the first `named` of them
    char text[NL_NEWER_LIST_SIZE + 32];   // such as "a1, a2 and 7 more"
    char source[NL_NEWER_RUN_NAME_SIZE];  // "the later run ID", or "a later run" if it is hidden
};

struct nl_newer_runs {
    struct nl_newer_hosts replaced;  // the retry would run there
    struct nl_newer_hosts left;      // it would not, so they would have another version
    // Names a later run of another job with the same `after` command that has succeeded on a host
    // of the retry, or is empty. Only the user knows whether it has changed the version.
    char related[NL_NEWER_RUN_NAME_SIZE];
    bool is_incomplete;  // later runs on single hosts may have expired
};

// Finds nothing unless the plan is a retry. `who` must be allowed to view the retried run.
void nl_newer_runs_find(const struct nl_state *state, const struct nl_who *who,
                        const Nodelink__V1__RunPlan *plan, struct nl_newer_runs *ret);
// Whether a retry of an earlier run could undo a run with this plan, which must then be kept as
// long as that run.
bool nl_newer_run_must_be_kept(const struct nl_state *state, const Nodelink__V1__RunPlan *plan);

#endif
