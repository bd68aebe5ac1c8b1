// The rollout rules of a saved job: how a request inherits them, and whether it loosens them. These
// functions have no side effects.
#ifndef NODELINK_SERVER_JOBS_JOB_RULES_H
#define NODELINK_SERVER_JOBS_JOB_RULES_H

#include "common/proto/plan.h"

// Gives the plan each of the job's rules that it does not set itself, and lists those in
// plan->from_job, which must have room for all fields. The plan borrows from `rules`.
void nl_job_rules_inherit(const Nodelink__V1__RunPlan *rules, Nodelink__V1__RunPlan *plan);
// Returns the API name of a job rule that the plan loosens, or NULL. The plan must already have
// inherited the rules.
const char *nl_job_rules_loosened(const Nodelink__V1__RunPlan *rules,
                                  const Nodelink__V1__RunPlan *plan);

#endif
