#include "server/node/reach_core.h"

enum {
    TICK_MS_MAX = 200,  // so that a pause of this process does not count against other nodes
    // A failed node counts as gone within an election timeout and this margin.
    GONE_MARGIN_MS = 500,
    // The leader disconnects the agents of a failed node within node-down-after and this margin. A
    // node that keeps its agents for longer is alive, even if it seems to be gone from here.
    DOWN_MARGIN_MS = 3000,
    CONNECT_MS = 5000,
};

bool nl_reach_core_tick(struct nl_reach_core *core, struct nl_reach_sample sample, uint64_t tick_ms,
                        uint64_t election_timeout_ms, uint64_t node_down_after_ms) {
    enum nl_reach_state before = core->state;
    uint64_t ms = tick_ms < TICK_MS_MAX ? tick_ms : TICK_MS_MAX;
    core->unanswered_ms = sample.unanswered ? core->unanswered_ms + ms : 0;
    core->cut_ms = sample.unanswered && !sample.gone ? core->cut_ms + ms : 0;
    core->unconnected_ms = sample.unconnected ? core->unconnected_ms + ms : 0;
    if (core->cut_ms >= election_timeout_ms + GONE_MARGIN_MS ||
        core->unanswered_ms >= election_timeout_ms + node_down_after_ms + DOWN_MARGIN_MS ||
        core->unconnected_ms >= CONNECT_MS) {
        core->state = NL_REACH_BLOCKED;
    } else if (sample.unanswered || sample.gone) {
        core->state = NL_REACH_SILENT;
    } else {
        core->state = NL_REACH_OK;
    }
    return core->state != before;
}
