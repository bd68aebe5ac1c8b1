// A task's request once more, as a new task: the same for every interface. Any thread.
#ifndef NODELINK_COMMON_PROTO_RERUN_H
#define NODELINK_COMMON_PROTO_RERUN_H

#include <nodelink/v1/control.pb-c.h>

// NULL, and *ret is its spec, whose members stay the task's; else why it can't run again.
const char *nl_task_rerun(const Nodelink__V1__Task *task, Nodelink__V1__TaskSpec *ret);

// The spec of a task that came from a saved job becomes a request for that job, as it is now, with
// the same parameters: the node puts the command in. Others stay as they are.
void nl_job_ask(Nodelink__V1__TaskSpec *spec);

#endif
