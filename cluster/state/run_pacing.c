// This rule has its own file so that tests can replace it at link time, and pace small runs.
#include "cluster/state/run_pacing.h"

#include "cluster/state/run_internal.h"

bool nl_run_is_paced(const struct nl_state *state, const struct nl_run *run) {
    uint32_t parallel = nl_run_part(run).plan->parallel;
    return nl_state_has_shells(state) && run->batch_end - run->batch_start > NL_RUN_STEPS_MAX &&
           (parallel == 0 || parallel > NL_RUN_STEPS_MAX);
}
