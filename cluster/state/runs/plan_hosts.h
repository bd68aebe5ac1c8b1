// Finds a host in a plan by its step and its agent's name.
#ifndef NODELINK_CLUSTER_STATE_RUNS_PLAN_HOSTS_H
#define NODELINK_CLUSTER_STATE_RUNS_PLAN_HOSTS_H

#include "cluster/state/state.h"

struct nl_plan_hosts;

// Borrows the plan. Returns NULL if memory runs out. Release the result with free().
struct nl_plan_hosts *nl_plan_hosts_new(const Nodelink__V1__RunPlan *plan);
// Returns the index of the agent in this step (0 in a run without steps), or -1.
long nl_plan_hosts_find(struct nl_plan_hosts *hosts, uint32_t step, const char *agent);
// The same for host `i` of the plan `other`.
long nl_plan_hosts_find_same(struct nl_plan_hosts *hosts, const Nodelink__V1__RunPlan *other,
                             size_t i);

#endif
