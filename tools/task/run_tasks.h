// Iterates over the tasks of a run, in the order in which the run started them.
#ifndef NODELINK_TOOLS_TASK_RUN_TASKS_H
#define NODELINK_TOOLS_TASK_RUN_TASKS_H

#include <nodelink/v1/control.pb-c.h>
#include <stdbool.h>

#include "tools/client/client.h"

struct nl_run_tasks {
    const char *run_id;
    bool follow;  // also wait for the tasks that the run has yet to start
    bool stale;
    uint64_t timeout_ms;  // of each request
    // Called once for each task. Returning false stops the walk.
    bool (*each)(void *user, const char *task_id, const char *agent);
    void *user;
    // Results.
    bool exists;
    bool succeeded;  // the run has ended, and its command succeeded on every agent
    size_t n_tasks;
};

// On failure, returns false and sets *ret_error. Its code is NL_RPC_NOT_FOUND if there is no such
// run.
bool nl_run_tasks_each(struct nl_client *client, struct nl_run_tasks *walk,
                       struct nl_client_error *ret_error);

#endif
