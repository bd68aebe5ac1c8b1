// Constraints between runs: locks and chains of retries.
//
// An open run holds its lock; there is no separate lock record. A chain is a run with its retries
// and their retries. Only one run of a chain is open at a time, and runs are pruned in the order of
// their end, so the later runs of a chain outlive the run that is retried.
#ifndef NODELINK_CLUSTER_STATE_RUN_GUARDS_H
#define NODELINK_CLUSTER_STATE_RUN_GUARDS_H

#include "cluster/state/state.h"

enum { NL_RUN_OBSTACLE_WHY = 768, NL_RUN_ROOT_SIZE = NL_STATE_ID_MAX + 24 };

// Names the first run of its chain, with its creation time, because an id can be used again.
void nl_run_root(const struct nl_state *state, const struct nl_run *run,
                 char out[NL_RUN_ROOT_SIZE]);
// Fills `marks` with the latest result of each of its hosts, including later retries. NL_ENOMEM.
int nl_run_latest_marks(const struct nl_state *state, const struct nl_run *run, uint8_t *marks);
// Fills `marks` so that a retry of `run` selects exactly the hosts of `retry`. NL_ENOMEM.
int nl_run_marks_of_retry(const struct nl_run *run, const struct nl_run *retry, uint8_t *marks);

// Whether a run with this plan may start now. *ret is NL_OUTCOME_OK, or NL_OUTCOME_LOCKED or
// NL_OUTCOME_RETRIED with a reason in `why`. NL_ENOMEM.
int nl_run_obstacle(const struct nl_state *state, const Nodelink__V1__RunPlan *plan,
                    enum nl_outcome_code *ret, char why[NL_RUN_OBSTACLE_WHY]);

#endif
