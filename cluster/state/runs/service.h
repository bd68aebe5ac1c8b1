// Decides which runs and records belong to the same service. README.md has the rules.
#ifndef NODELINK_CLUSTER_STATE_RUNS_SERVICE_H
#define NODELINK_CLUSTER_STATE_RUNS_SERVICE_H

#include "cluster/state/state.h"

enum { NL_SERVICE_SIZE = NL_STATE_ID_MAX + 16 };

// What one step of a plan deploys. Borrows from the plan.
struct nl_service {
    char name[NL_SERVICE_SIZE];
    uint64_t pool, after_digest;   // as in UnfinishedHost
    const char *hook_host, *lock;  // may be empty
};

// Whether a step with this plan leaves records.
bool nl_plan_tracks_hosts(const Nodelink__V1__RunPlan *step);
// Returns `after`, or else `before`, or NULL.
const Nodelink__V1__TaskSpec *nl_plan_hook(const Nodelink__V1__RunPlan *step);
uint64_t nl_after_digest(const Nodelink__V1__TaskSpec *after);
// Covers only the text of the command. Returns 0 for NULL.
uint64_t nl_text_digest(const Nodelink__V1__TaskSpec *command);

// For both, `step` is `plan` itself or one of its steps. The first writes only the name.
void nl_service_of(const struct nl_state *state, const Nodelink__V1__RunPlan *plan,
                   const Nodelink__V1__RunPlan *step, char out[NL_SERVICE_SIZE]);
void nl_service_describe(const struct nl_state *state, const Nodelink__V1__RunPlan *plan,
                         const Nodelink__V1__RunPlan *step, struct nl_service *ret);
// For the step that has host `i`.
void nl_service_of_host(const struct nl_state *state, const struct nl_run *run, uint32_t i,
                        struct nl_service *ret);

bool nl_service_is(const struct nl_service *service, const char *name, uint64_t pool);
static inline bool nl_service_owns(const struct nl_service *service,
                                   const Nodelink__V1__UnfinishedHost *record) {
    return nl_service_is(service, record->service, record->pool);
}
// Whether the service has the `after` command that the record's host waits for.
bool nl_service_returns(const struct nl_service *service,
                        const Nodelink__V1__UnfinishedHost *record);
// Whether hooks on this host, in a run with this lock, probably drain hosts of the service.
bool nl_service_shares_hosts(const struct nl_service *service, const char *hook_host,
                             const char *lock);
// Whether the record's host counts as out of service for the batches of the service.
bool nl_service_lacks(const struct nl_service *service, const Nodelink__V1__UnfinishedHost *record);
// Whether hooks of another service have drained the host, probably from the load balancer that the
// hooks of `step` use: the two have the same lock or the same hook host.
bool nl_unfinished_is_related(const Nodelink__V1__UnfinishedHost *record,
                              const Nodelink__V1__RunPlan *step, const char *lock);

#endif
