// Limits the waits of an agent that has tasks, so that it reconnects before the cluster fails them.
//
// The cluster's timer starts when a node notices the disconnection. The agent can only estimate
// that time from the last message that it received. It therefore tries continuously during a period
// around the estimated deadline, and no pause or connection attempt may last far into that period.
#include "agent/link/core/internal.h"
#include "common/link/timing.h"

// A new link process knows neither the grace period nor when the outage began.
enum { AFTER_START_MS = 600000 };

void nl_link_grace_init(struct nl_link_core *core) {
    // An agent that no cluster has welcomed has no deadline.
    core->grace.period_ms = core->epoch != 0 ? NL_LINK_GRACE_MS_DEFAULT : 0;
}

void nl_link_grace_connecting(struct nl_link_core *core) {
    if (core->grace.urgent_until_ms == 0) {
        core->grace.urgent_until_ms = core->now_ms + AFTER_START_MS;
    }
}

void nl_link_grace_welcome(struct nl_link_core *core, const Nodelink__V1__Welcome *welcome) {
    struct nl_link_grace *g = &core->grace;
    if (welcome->disconnect_grace_ms != 0) {
        g->period_ms =
            welcome->disconnect_grace_ms < UINT32_MAX ? welcome->disconnect_grace_ms : UINT32_MAX;
    } else if (g->period_ms == 0) {
        g->period_ms = NL_LINK_GRACE_MS_DEFAULT;
    }
    nl_link_grace_heard(core);
}

void nl_link_grace_heard(struct nl_link_core *core) {
    struct nl_link_grace *g = &core->grace;
    uint64_t deadline_ms = core->now_ms + g->period_ms;
    g->urgent_from_ms =
        deadline_ms > NL_LINK_GRACE_BEFORE_MS ? deadline_ms - NL_LINK_GRACE_BEFORE_MS : 0;
    g->urgent_until_ms = deadline_ms + NL_LINK_GRACE_AFTER_MS;
}

static bool has_tasks_at_risk(const struct nl_link_core *core) {
    bool connected = core->main.state == NL_LINK_UP || core->main.state == NL_LINK_STOCK;
    return !connected && core->grace.period_ms != 0 && core->tasks.live_count > 0;
}

bool nl_link_grace_is_urgent(const struct nl_link_core *core) {
    return has_tasks_at_risk(core) && core->now_ms >= core->grace.urgent_from_ms &&
           core->now_ms < core->grace.urgent_until_ms;
}

static uint64_t time_until_urgent(const struct nl_link_core *core) {
    return max_u64(core->grace.urgent_from_ms, core->now_ms) - core->now_ms;
}

uint64_t nl_link_grace_pause_max_ms(const struct nl_link_core *core) {
    if (!has_tasks_at_risk(core)) {
        return UINT64_MAX;
    }
    // A new leader starts the grace period again, which can happen at any time.
    uint64_t limit_ms = core->grace.period_ms / 2;
    if (core->now_ms < core->grace.urgent_until_ms && time_until_urgent(core) < limit_ms) {
        limit_ms = time_until_urgent(core);
    }
    return max_u64(limit_ms, NL_LINK_GRACE_PAUSE_MS);
}

uint64_t nl_link_grace_connect_ms(const struct nl_link_core *core) {
    uint64_t usual_ms = core->options.connect_ms;
    if (!has_tasks_at_risk(core) || core->now_ms >= core->grace.urgent_until_ms) {
        return usual_ms;
    }
    // A slow network must still get enough time, and its speed is unknown before the first success.
    uint64_t needed_ms = core->grace.connected_in_ms != 0
                             ? max_u64(NL_LINK_GRACE_ATTEMPT_MS, 2 * core->grace.connected_in_ms)
                             : usual_ms;
    uint64_t limit_ms = max_u64(needed_ms, time_until_urgent(core));
    return limit_ms < usual_ms ? limit_ms : usual_ms;
}
