// Predicts which hosts of a service are out of service while a plan runs, for previews and
// warnings. The run engine counts them again for each batch. Only reads the state. Loop thread.
#ifndef NODELINK_SERVER_JOBS_AVAILABILITY_H
#define NODELINK_SERVER_JOBS_AVAILABILITY_H

#include "cluster/state/state.h"

// Returns the value for RunPlan.unavailable of `step`, which is `plan` itself or one of its steps.
uint32_t nl_count_unavailable(const struct nl_state *state, const Nodelink__V1__RunPlan *plan,
                              const Nodelink__V1__RunPlan *step);
// Returns a host that the plan would drain while all other known hosts of its service are out of
// service, or NULL. The name is borrowed from the plan.
const char *nl_find_last_host(const struct nl_state *state, const Nodelink__V1__RunPlan *plan);

#endif
