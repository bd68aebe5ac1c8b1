// Applies common/mistakes/stored.h when work starts. Nothing is checked when an object changes, so
// the cost does not grow with the number of schedules. Loop thread.
#ifndef NODELINK_SERVER_JOBS_STORED_MISTAKES_H
#define NODELINK_SERVER_JOBS_STORED_MISTAKES_H

#include "cluster/state/state.h"
#include "common/mistakes/stored.h"

// Each returns whether the work must not start on its hosts, and then writes the reason.
bool nl_schedule_has_stored_mistake(const struct nl_state *state,
                                    const Nodelink__V1__Schedule *schedule, char *const *hosts,
                                    size_t n_hosts, char why[NL_STORED_REFUSAL_SIZE]);
// For a SubmitTaskRequest or a planned CreateRunRequest. A repeated request is never refused, nor
// is a retry.
bool nl_request_has_stored_mistake(const struct nl_state *state, const ProtobufCMessage *request,
                                   char why[NL_STORED_REFUSAL_SIZE]);
// For a completed plan with a hook or check that an older agent cannot run. That would otherwise
// fail in the middle of a batch, and leave its hosts out of service.
bool nl_plan_needs_newer_agent(const struct nl_state *state, const Nodelink__V1__RunPlan *plan,
                               char why[NL_STORED_REFUSAL_SIZE]);

#endif
