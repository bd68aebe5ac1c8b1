// Groups the hosts of a run by batch, or by result and output so that a client reads each output
// only once. Loop thread.
#ifndef NODELINK_SERVER_JOBS_RUN_GROUPS_H
#define NODELINK_SERVER_JOBS_RUN_GROUPS_H

#include <jansson.h>
#include <nodelink/v1/control.pb-c.h>

#include "cluster/state/state.h"
#include "server/auth/rbac.h"

// Collects the `groups` field of GET /v1/runs/{id}/results. The state may change between the calls,
// but `run` must not. Tasks that `who` may not see are treated as pruned.
struct nl_run_groups;

struct nl_run_groups *nl_run_groups_new(void);
void nl_run_groups_free(struct nl_run_groups *groups);  // accepts NULL
// Call this for each host, in the order of the plan.
void nl_run_groups_add(struct nl_run_groups *groups, const struct nl_state *state,
                       const struct nl_who *who, const Nodelink__V1__Run *run, size_t i);
// The size of the result does not depend on the number of hosts. Returns NULL if out of memory.
json_t *nl_run_groups_to_json(struct nl_run_groups *groups, const struct nl_state *state,
                              const struct nl_who *who, const Nodelink__V1__Run *run);

// Returns the end of the batch that begins at host `start`. *stage must be 0 for the first batch,
// and is updated for the next. For unfinished batches, assumes that all hosts succeed.
uint32_t nl_run_next_batch(const Nodelink__V1__Run *run, uint32_t start, uint32_t *stage);
// Builds one host of GET /v1/runs/{id}/batches. Returns NULL if out of memory.
json_t *nl_run_batch_host(const struct nl_state *state, const struct nl_who *who,
                          const Nodelink__V1__Run *run, size_t i);

// The sizes of the batches, for the `batches` event of GET /v1/runs/{id}/events.
json_t *nl_run_batch_sizes(const Nodelink__V1__Run *run);

// Builds one element of the `hosts` event of GET /v1/runs/{id}/events. `late` is the late result of
// host `i`. Returns NULL if out of memory.
json_t *nl_run_host_result(const struct nl_state *state, const struct nl_who *who,
                           const Nodelink__V1__Run *run, size_t i, uint8_t late);

#endif
