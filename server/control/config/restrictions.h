// Guards against accidentally dropping a restriction from a role or a job, which would grant more
// access. A request that drops one must confirm that in an explicit field. These functions have no
// side effects.
#ifndef NODELINK_SERVER_CONTROL_CONFIG_RESTRICTIONS_H
#define NODELINK_SERVER_CONTROL_CONFIG_RESTRICTIONS_H

#include "server/control/config/prepare.h"

// On failure, these functions return false and set *problem. The request must contain a role, or a
// job with a command.
bool nl_role_restrictions_ok(const struct nl_state *state,
                             const Nodelink__V1__ChangeAccessRequest *request,
                             struct nl_problem *problem);
bool nl_job_restrictions_ok(const struct nl_state *state,
                            const Nodelink__V1__SetJobRequest *request, struct nl_problem *problem);

// Refuses the change of a client that may have dropped a rule because it does not know the rule.
// Either plan may be NULL.
bool nl_plan_rules_kept(const Nodelink__V1__RunPlan *old, const Nodelink__V1__RunPlan *plan,
                        uint32_t client_version, struct nl_problem *problem);

bool nl_role_has_verb(const Nodelink__V1__Role *role, const char *verb);

#endif
