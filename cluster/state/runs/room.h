// Predicts whether the limits on stored runs admit another run.
#ifndef NODELINK_CLUSTER_STATE_RUNS_ROOM_H
#define NODELINK_CLUSTER_STATE_RUNS_ROOM_H

#include "cluster/state/state.h"

// Returns whether the plan fits once finished runs have been removed, as nl_runs_make_room would.
bool nl_state_has_room_for_run(const struct nl_state *state, const Nodelink__V1__RunPlan *plan);

#endif
