// Builds the requests that run a task again, or retry a run. Shared by all interfaces. Any thread.
#ifndef NODELINK_COMMON_PROTO_RERUN_H
#define NODELINK_COMMON_PROTO_RERUN_H

#include <nodelink/v1/control.pb-c.h>
#include <stdbool.h>
#include <stdint.h>

// Returns why the task cannot run again, or NULL and its spec in *ret, which borrows from `task`.
const char *nl_task_rerun(const Nodelink__V1__Task *task, Nodelink__V1__TaskSpec *ret);

// Turns the spec of a saved job's task into a request for the job's current definition with the
// same parameters, so that the node fills in the command. Other specs are unchanged.
void nl_job_ask(Nodelink__V1__TaskSpec *spec);

// ---- retrying a run ----------------------------------------------------------

// Why the run cannot be retried, as the rest of a sentence that starts with "run ID"; or NULL.
const char *nl_run_retry_problem(const Nodelink__V1__Run *run);
// Whether a retry includes a host with this RunMark. The command may have run on a host whose
// outcome is unknown, so such a host is included only on request.
bool nl_run_retry_includes(uint8_t mark, bool unknown_too);
// Copies the rollout settings into `plan`, which then borrows from `old`, `check` and `verify`.
void nl_run_inherit_rollout(const Nodelink__V1__RunPlan *old, Nodelink__V1__RunPlan *plan,
                            Nodelink__V1__TaskSpec *check, Nodelink__V1__TaskSpec *verify);

// The plan of a retry that changes no setting. It borrows from the run and points into itself.
struct nl_run_retry {
    Nodelink__V1__RunPlan plan;  // may have no agents
    Nodelink__V1__TaskSpec spec, check, verify;
    Nodelink__V1__Notify notify;
};
// NL_ENOMEM. To be closed in every case.
int nl_run_retry_open(const Nodelink__V1__Run *run, bool unknown_too, struct nl_run_retry *ret);
void nl_run_retry_close(struct nl_run_retry *retry);

#endif
