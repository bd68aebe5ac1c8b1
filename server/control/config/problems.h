// Tries a request that sets one object on a copy of the state, to report the same effects and
// warnings as `apply` would. Loop thread.
#ifndef NODELINK_SERVER_CONTROL_CONFIG_PROBLEMS_H
#define NODELINK_SERVER_CONTROL_CONFIG_PROBLEMS_H

#include "common/mistakes/mistakes.h"
#include "server/control/control.h"

struct nl_trial;

// Returns whether the request sets a group, a job, a schedule, a role, a user or a mapping.
bool nl_trial_takes(const ProtobufCMessage *request);
// Starts a trial of op->request. It must not be continued after `op` has ended. NULL: no memory.
struct nl_trial *nl_trial_of_edit(struct nl_control_op *op);
// Works for a few milliseconds. Returns 1 if there is more to do, 0 at the end, or NL_ENOMEM.
int nl_trial_continue(struct nl_trial *trial);
// Returns the likely mistakes among the findings. The trial owns the list.
const struct nl_mistakes *nl_trial_mistakes(const struct nl_trial *trial);
// Appends the findings to the report's notes. May return NL_ENOMEM.
int nl_trial_report(const struct nl_trial *trial, Nodelink__V1__EditReport *report);
void nl_trial_free(struct nl_trial *trial);  // NULL is allowed

#endif
