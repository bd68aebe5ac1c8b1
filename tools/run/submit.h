// Submits a task to the cluster.
#ifndef NODELINK_TOOLS_RUN_SUBMIT_H
#define NODELINK_TOOLS_RUN_SUBMIT_H

#include <nodelink/v1/control.pb-c.h>
#include <stdint.h>

#include "tools/client/client.h"
#include "tools/run/replay.h"
#include "tools/run/run.h"
#include "tools/run/secrets.h"

// Starts a SubmitTask call like nl_client_start. The request is borrowed until `done` is called.
// The time limit is at most 10 s, so a missing quorum is reported sooner than for a task that
// already runs.
int nl_run_submit(struct nl_client *client, Nodelink__V1__SubmitTaskRequest *request,
                  uint64_t patience_ms, nl_client_cb done, void *user);
// The same for a task of `plan`, whose secrets are first encrypted for the agent. Sets *ret_replay
// before it calls `done`, if an earlier command has submitted the task.
int nl_run_submit_plan(struct nl_client *client, Nodelink__V1__SubmitTaskRequest *request,
                       const struct nl_run_plan *plan, struct nl_run_replay *ret_replay,
                       nl_client_cb done, void *user);

// Returns whether --detach first waits for the start of a container, as Docker does.
bool nl_run_awaits_container(const struct nl_run_plan *plan);
// Returns whether the container of the task has started. It may have ended since. NULL is allowed.
bool nl_run_container_started(const Nodelink__V1__Task *task);

#endif
