#include "cluster/state/runs/room.h"

#include "cluster/state/runs/internal.h"

bool nl_state_has_room_for_run(const struct nl_state *state, const Nodelink__V1__RunPlan *plan) {
    uint64_t bytes = protobuf_c_message_get_packed_size(&plan->base), count = 1;
    if (state->runs.count < NL_STATE_RUNS_MAX &&
        state->runs_bytes + bytes <= NL_STATE_RUNS_BYTES_MAX) {
        return true;
    }
    for (uint32_t slot = nl_order_first(&state->runs, NL_ORDER_LIFE, state->runs_open);
         slot != NL_SLOT_NONE; slot = nl_order_next(&state->runs, NL_ORDER_LIFE, slot)) {
        bytes += nl_run_at(state, slot)->plan_bytes;
        count++;
    }
    return count <= NL_STATE_RUNS_MAX && bytes <= NL_STATE_RUNS_BYTES_MAX;
}
