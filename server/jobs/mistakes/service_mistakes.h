// The warning rules that depend on what earlier runs have done to a service. Only reads the state.
// Loop thread.
#ifndef NODELINK_SERVER_JOBS_MISTAKES_SERVICE_MISTAKES_H
#define NODELINK_SERVER_JOBS_MISTAKES_SERVICE_MISTAKES_H

#include "common/mistakes/mistakes.h"
#include "server/auth/rbac.h"

// `plan` is the result of nl_rollout_make for the user `who`.
void nl_mistakes_of_service(const struct nl_state *state, const struct nl_who *who,
                            const Nodelink__V1__RunPlan *plan, struct nl_mistakes *found);

#endif
