// Reads the cluster's status and waits for changes while the drill's tasks keep running.
#include <stdio.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "tools/cluster/overview.h"
#include "tools/drill/drill.h"
#include "tools/select/agents.h"

enum { PROBE_MS = 1500, POLL_MS = 50 };

static void on_pause(uv_timer_t *timer) {
    *(bool *)timer->data = true;
}

static void on_pause_closed(uv_handle_t *handle) {
    *(bool *)handle->data = true;
}

void nl_drill_pause_ms(struct nl_drill *d, uint64_t ms) {
    uv_timer_t timer;
    bool over = false, closed = false;
    uv_timer_init(nl_client_loop(d->client), &timer);
    timer.data = &over;
    uv_timer_start(&timer, on_pause, ms, 0);
    while (!over && !d->interrupted) {
        uv_run(nl_client_loop(d->client), UV_RUN_ONCE);
    }
    timer.data = &closed;
    uv_close((uv_handle_t *)&timer, on_pause_closed);
    while (!closed) {
        uv_run(nl_client_loop(d->client), UV_RUN_ONCE);
    }
}

bool nl_drill_look(struct nl_drill *d, char leader[NL_LOCAL_NAME]) {
    struct nl_probes probes;
    struct nl_overview overview;
    nl_probes_run(d->client, &d->members, false, PROBE_MS, &probes);
    nl_overview_make(&probes, false, &overview);
    bool healthy = overview.health == NL_HEALTHY && overview.leader != NULL;
    if (leader != NULL) {
        snprintf(leader, NL_LOCAL_NAME, "%s",
                 overview.leader_name != NULL ? overview.leader_name : "");
    }
    nl_probes_close(&probes);
    return healthy;
}

struct census {
    const struct nl_drill *drill;
    size_t *at;
};

// Counts an agent only if its node is running, because the cluster lists an agent as connected
// until it detects the failure.
static int count_agent(void *user, const Nodelink__V1__Agent *agent) {
    struct census *census = user;
    const struct nl_drill *d = census->drill;
    bool same_link = strcmp(agent->id, d->local.agents[0].id) == 0 && agent->epoch == d->link_epoch;
    for (size_t i = 0; i < d->local.n_nodes; i++) {
        const struct nl_local_node *node = &d->local.nodes[i];
        census->at[i] += agent->connection == NODELINK__V1__AGENT_CONNECTION__AGENT_CONNECTED &&
                         !same_link && strcmp(node->name, agent->node) == 0 &&
                         nl_process_state(&node->process) == NL_PROCESS_RUNNING;
    }
    return NL_OK;
}

bool nl_drill_count_agents(struct nl_drill *d, size_t ret[NL_LOCAL_NODES_MAX]) {
    static const struct nl_agents_query ALL = {.timeout_ms = PROBE_MS};
    struct nl_client_error error;
    struct census census = {d, ret};
    memset(ret, 0, NL_LOCAL_NODES_MAX * sizeof *ret);
    return nl_agents_each(d->client, &ALL, count_agent, &census, &error);
}

bool nl_drill_all_agents(struct nl_drill *d) {
    size_t at[NL_LOCAL_NODES_MAX], connected = 0;
    bool known = nl_drill_count_agents(d, at);
    for (size_t i = 0; i < d->local.n_nodes; i++) {
        connected += at[i];
    }
    return known && connected >= d->local.n_agents;
}

bool nl_drill_all_healthy(struct nl_drill *d) {
    return nl_drill_look(d, NULL) && nl_drill_all_agents(d);
}

uint64_t nl_drill_wait_until(struct nl_drill *d, bool (*condition)(struct nl_drill *d)) {
    uint64_t began_ms = nl_clock_mono_ms();
    while (!condition(d)) {
        if (nl_clock_mono_ms() >= began_ms + d->within_ms || d->interrupted) {
            return UINT64_MAX;
        }
        nl_drill_pause_ms(d, POLL_MS);
    }
    return nl_clock_mono_ms() - began_ms;
}

bool nl_drill_wait_gone(struct nl_drill *d, const struct nl_process *process) {
    uint64_t deadline_ms = nl_clock_mono_ms() + d->within_ms;
    while (nl_process_state(process) != NL_PROCESS_GONE) {
        if (nl_clock_mono_ms() >= deadline_ms) {
            return false;
        }
        if (d->interrupted) {
            nl_cli_pause_ms(POLL_MS / 5);
        } else {
            nl_drill_pause_ms(d, POLL_MS / 5);
        }
    }
    return true;
}

int nl_drill_follow(struct nl_drill *d) {
    nl_client_target_close(&d->members);
    return nl_local_target(d->cli, &d->local, &d->members);
}
