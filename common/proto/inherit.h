// Combines the rollout rules of a saved job with those of a request. Pure; any thread.
#ifndef NODELINK_COMMON_PROTO_INHERIT_H
#define NODELINK_COMMON_PROTO_INHERIT_H

#include <nodelink/v1/command.pb-c.h>

// Gives the plan each of the job's rules that it does not set itself, and lists those in
// plan->from_job, which must have room for all fields. The plan borrows from `rules`.
void nl_job_rules_inherit(const Nodelink__V1__RunPlan *rules, Nodelink__V1__RunPlan *plan);

#endif
