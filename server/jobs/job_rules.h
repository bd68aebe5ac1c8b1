// The rollout rules of a saved job: how a request inherits them, and whether it loosens them. These
// functions have no side effects.
#ifndef NODELINK_SERVER_JOBS_JOB_RULES_H
#define NODELINK_SERVER_JOBS_JOB_RULES_H

#include "common/proto/inherit.h"
#include "common/proto/plan.h"

// Returns the API name of a job rule that the plan loosens, or NULL. The plan must already have
// inherited the rules.
const char *nl_job_rules_loosened(const Nodelink__V1__RunPlan *rules,
                                  const Nodelink__V1__RunPlan *plan);

#endif
