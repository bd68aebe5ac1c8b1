// Measures the delay at each node with the pings on the peer links. A ping waits in the same queues
// as an operator's request, and its reply shows how much of the log the node has applied.
#include "cluster/load.h"

#include <sys/param.h>

#include "cluster/internal.h"
#include "common/base/clock.h"

enum {
    TRIP_PERIOD_MS = 30000,  // the shortest round trip is taken from the last two periods
    REPLY_GAP_MS = 200,      // the usual time between two replies, with a margin
    APPLY_MS = 300,          // even a node with a slow disk applies an entry within this time
    SILENT_MS = 1000,
    // A node that applies nothing or answers no ping for this long has a fault, such as a broken
    // link. Less work would not help it, so it must not slow the cluster down.
    STUCK_MS = 5000,
};

static uint64_t excess(uint64_t value, uint64_t allowed) {
    return value > allowed ? value - allowed : 0;
}

// Returns the round-trip time that the network alone explains, including its jitter.
static uint64_t update_usual_trip(struct nl_link_load *load, uint64_t now_ms, uint64_t trip_ms) {
    if (now_ms >= load->period_end_ms) {
        load->shortest_ms[1] = load->period_end_ms != 0 ? load->shortest_ms[0] : trip_ms;
        load->shortest_ms[0] = trip_ms;
        load->period_end_ms = now_ms + TRIP_PERIOD_MS;
    }
    load->shortest_ms[0] = MIN(load->shortest_ms[0], trip_ms);
    return MIN(load->shortest_ms[0], load->shortest_ms[1]) * 3 / 2;
}

void nl_load_on_ping_reply(struct nl_link_load *load, const struct nl_load_sample *sample) {
    uint64_t usual_ms = update_usual_trip(load, sample->now_ms, sample->trip_ms);
    // A node that has applied nothing yet is waiting for the log, and is not overloaded.
    if (sample->applied == 0 || sample->applied >= load->awaited_index) {
        load->awaited_index = sample->commit;
        load->awaited_since_ms = sample->now_ms;
    }
    if (sample->applied != load->applied) {
        load->applied = sample->applied;
        load->progress_ms = sample->now_ms;
    }
    bool stuck = sample->now_ms >= MAX(load->progress_ms, load->awaited_since_ms) + STUCK_MS;
    uint64_t behind_ms = stuck ? 0 : excess(sample->now_ms - load->awaited_since_ms, APPLY_MS);
    load->delay_ms = excess(MAX(sample->trip_ms, behind_ms), usual_ms);
    load->next_reply_ms = sample->now_ms + REPLY_GAP_MS + usual_ms / 3;
}

uint64_t nl_load_delay_ms(const struct nl_link_load *load, uint64_t now_ms) {
    if (load->next_reply_ms == 0 || now_ms >= load->next_reply_ms + STUCK_MS) {
        return 0;
    }
    return MAX(load->delay_ms, excess(now_ms, load->next_reply_ms));
}

uint64_t nl_cluster_delay_ms(const struct nl_cluster *cluster) {
    uint64_t now_ms = nl_clock_mono_ms();
    uint64_t delay_ms = nl_loop_lag_recent(&cluster->lag.moment) / 1000;
    for (size_t i = 0; i < cluster->n_links; i++) {
        const struct nl_link *link = cluster->links[i];
        const struct nl_node *node = nl_state_node(cluster->state, link->member->id);
        if (node != NULL && node->up && link->liveness.silent_ms < SILENT_MS) {
            delay_ms = MAX(delay_ms, nl_load_delay_ms(&link->load, now_ms));
        }
    }
    return delay_ms;
}
