// CreateRun with wait_for_lock: keeps the caller's place in the queue of a lock. Loop thread.
#ifndef NODELINK_SERVER_CONTROL_LOCK_WAIT_H
#define NODELINK_SERVER_CONTROL_LOCK_WAIT_H

#include "cluster/state/runs/guards.h"
#include "server/control/control.h"

// For all but the last function, op->request has the plan that the node has made.

// Returns why another run blocks the request, or else `fallback`.
char *nl_lock_describe_obstacle(const struct nl_control_op *op, const char *fallback,
                                char why[NL_RUN_OBSTACLE_WHY]);
// Whether the request must go to nl_lock_wait instead of creating its run.
bool nl_lock_must_wait(const struct nl_control_op *op);
// Replies that the request waits, or that it has lost its place. Ends the operation.
void nl_lock_wait(struct nl_control_op *op);
// Handles stop_waiting. Ends the operation.
void nl_lock_stop_waiting(struct nl_control_op *op);

#endif
