// An empty restriction allows more, so replacing a role or a job without it needs an explicit field
// in the request. Pure.
#ifndef NODELINK_SERVER_CONTROL_CONFIG_RESTRICTIONS_H
#define NODELINK_SERVER_CONTROL_CONFIG_RESTRICTIONS_H

#include "server/control/config/prepare.h"

// These return false with *problem. The request has a role, or a job with a command.
bool nl_role_restrictions_ok(const struct nl_state *state,
                             const Nodelink__V1__ChangeAccessRequest *request,
                             struct nl_problem *problem);
bool nl_job_restrictions_ok(const struct nl_state *state,
                            const Nodelink__V1__SetJobRequest *request, struct nl_problem *problem);

bool nl_role_has_verb(const Nodelink__V1__Role *role, const char *verb);

#endif
