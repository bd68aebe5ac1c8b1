// A run remembers who approved, paused, resumed or cancelled it (NL_FEATURE_RUN_ACTIONS).
#ifndef NODELINK_CLUSTER_STATE_RUNS_ACTIONS_H
#define NODELINK_CLUSTER_STATE_RUNS_ACTIONS_H

#include "cluster/state/internal.h"

enum { NL_RUN_ACTIONS_MAX = 32 };  // the latest ones are kept

// Records the user's change. Call this before the change takes effect. May return NL_ENOMEM.
int nl_run_record_action(const struct nl_apply *a, struct nl_run *run,
                         Nodelink__V1__RunChange__Verb verb);

#endif
