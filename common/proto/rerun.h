// Builds the request that runs a task again as a new task. Shared by all interfaces. Any thread.
#ifndef NODELINK_COMMON_PROTO_RERUN_H
#define NODELINK_COMMON_PROTO_RERUN_H

#include <nodelink/v1/control.pb-c.h>

// Returns why the task cannot run again, or NULL and its spec in *ret, which borrows from `task`.
const char *nl_task_rerun(const Nodelink__V1__Task *task, Nodelink__V1__TaskSpec *ret);

// Turns the spec of a saved job's task into a request for the job's current definition with the
// same parameters, so that the node fills in the command. Other specs are unchanged.
void nl_job_ask(Nodelink__V1__TaskSpec *spec);

#endif
