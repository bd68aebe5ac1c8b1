// Builds the requests that run a task again, or retry a run. Shared by all interfaces. Any thread.
#ifndef NODELINK_COMMON_PROTO_RERUN_H
#define NODELINK_COMMON_PROTO_RERUN_H

#include <nodelink/v1/control.pb-c.h>
#include <stdint.h>

#include "common/proto/plan.h"
#include "common/proto/runs.h"

// Returns why the task cannot run again, or NULL and its spec in *ret, which borrows from `task`.
const char *nl_task_rerun(const Nodelink__V1__Task *task, Nodelink__V1__TaskSpec *ret);
// Whether the task is an extra command of a run, such as `check` or `verify`.
bool nl_task_is_check(const char *id, const Nodelink__V1__TaskSpec *spec);

// Turns the spec of a saved job's task into a request for the job's current definition with the
// same parameters, so that the node fills in the command. Other specs are unchanged.
void nl_job_ask(Nodelink__V1__TaskSpec *spec);

// ---- retrying a run ----------------------------------------------------------

// Returns why the run cannot be retried, worded to follow "run ID", or NULL if it can be.
const char *nl_run_retry_problem(const Nodelink__V1__Run *run);

// Whether a retry includes a host with this RunMark. A host with an unknown outcome may have run
// the command, so it is included only on request.
bool nl_run_should_retry(uint8_t mark, bool unknown_too);
// Whether the node has found that host `i` has left, so that a retry drops it.
bool nl_run_has_departed(const Nodelink__V1__Run *run, size_t i);
// Returns on how many hosts of a step a retry has to run, given the marks of the whole run.
uint32_t nl_run_left_to_retry(const struct nl_run_part *part, const uint8_t *marks,
                              bool unknown_too);

// The plan of a retry that changes no setting. It borrows from the run and contains pointers to its
// own members.
struct nl_run_retry {
    struct nl_plan_copy request;  // may have no agents
    Nodelink__V1__Notify notify;
};
// Builds the retry of `run`, which was read with GetRunRequest.for_retry. If `same_command` is
// false, the caller replaces the command, so rules from a saved job become part of the request.
// Close *ret even after an error (NL_ENOMEM).
int nl_run_retry_open(const Nodelink__V1__Run *run, bool unknown_too, bool same_command,
                      struct nl_run_retry *ret);
void nl_run_retry_close(struct nl_run_retry *retry);

#endif
