// Builds the requests that run a task again, or retry a run. Shared by all interfaces. Any thread.
#ifndef NODELINK_COMMON_PROTO_RERUN_H
#define NODELINK_COMMON_PROTO_RERUN_H

#include <nodelink/v1/control.pb-c.h>
#include <stdbool.h>
#include <stdint.h>

#include "common/proto/plan.h"

// Returns why the task cannot run again, or NULL and its spec in *ret, which borrows from `task`.
const char *nl_task_rerun(const Nodelink__V1__Task *task, Nodelink__V1__TaskSpec *ret);

// Turns the spec of a saved job's task into a request for the job's current definition with the
// same parameters, so that the node fills in the command. Other specs are unchanged.
void nl_job_ask(Nodelink__V1__TaskSpec *spec);

// ---- retrying a run ----------------------------------------------------------

// Why the run cannot be retried, as the rest of a sentence that starts with "run ID"; or NULL.
const char *nl_run_retry_problem(const Nodelink__V1__Run *run);

// The plan of a retry that changes no setting. It borrows from the run and points into itself.
struct nl_run_retry {
    struct nl_plan_copy request;  // may have no agents
    Nodelink__V1__Notify notify;
};
// `run` was read with GetRunRequest.for_retry. Without `same_command`, the caller replaces the
// command, so the rules that came from a saved job become the request's own.
// NL_ENOMEM. To be closed in every case.
int nl_run_retry_open(const Nodelink__V1__Run *run, bool unknown_too, bool same_command,
                      struct nl_run_retry *ret);
void nl_run_retry_close(struct nl_run_retry *retry);

#endif
