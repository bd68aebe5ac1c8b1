#include "server/node/housekeeping.h"

#include <stdlib.h>

#include "cluster/load.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/log.h"
#include "server/node/housekeeping_core.h"
#include "server/node/node_life.h"

enum {
    TICK_MS = 100,
    PER_TICK = 256,
    IN_FLIGHT_MAX = 512,
    PRUNE_EVERY_MS = 1000,
    AWAY_MS = 1000,  // ticks that far apart: this process did not run
    LINES = 200,     // of the log
    LINES_PERIOD_MS = 1000,
    BACKLOG_KEPT_MS = 2000,  // long enough for the leader to hear of it
    BACKLOG_LOG_MS = 60000,
};

struct nl_housekeeping {
    struct nl_server *server;
    struct nl_housekeeper *core;
    uv_timer_t timer;
    uint32_t in_flight;
    uint64_t leading_since_ms;  // without having been away; 0: another node leads
    uint64_t tick_ms;           // the latest
    uint64_t next_prune_ms, next_node_ms;
    uint64_t unreachable_after_ms, disconnect_grace_ms;  // that the clocks were set to
    bool pruning, restored;
};

struct nl_housekeeping *nl_housekeeping_new(struct nl_server *server) {
    struct nl_housekeeping *h = calloc(1, sizeof *h);
    if (h == NULL) {
        return NULL;
    }
    h->server = server;
    h->core = nl_housekeeper_new();
    if (h->core == NULL) {
        free(h);
        return NULL;
    }
    uv_timer_init(server->loop, &h->timer);
    h->timer.data = h;
    return h;
}

void nl_housekeeping_stop(struct nl_housekeeping *h) {
    if (h != NULL) {
        uv_timer_stop(&h->timer);
    }
}

static void on_timer_closed(uv_handle_t *handle) {
    struct nl_housekeeping *h = handle->data;
    nl_housekeeper_free(h->core);
    free(h);
}

void nl_housekeeping_close(struct nl_housekeeping *h) {
    if (h != NULL) {
        uv_close((uv_handle_t *)&h->timer, on_timer_closed);
    }
}

static struct nl_housekeeping_times times_of(const struct nl_housekeeping *h) {
    return (struct nl_housekeeping_times){h->server->settings->unreachable_after_ms,
                                          h->server->settings->disconnect_grace_ms,
                                          nl_cluster_wall_ms(h->server->cluster)};
}

static void noted(int rv) {
    if (rv != NL_OK) {
        nl_log(NL_LOG_ERROR, "housekeeping", "out of memory: a time-out may be missed", NULL);
    }
}

// ---- proposals -------------------------------------------------------------

static void on_proposed(void *user, int result, struct nl_outcome outcome, uint64_t index,
                        uint64_t term) {
    (void)outcome;
    (void)index;
    (void)term;
    (void)result;  // what is still true is proposed again
    struct nl_housekeeping *h = user;
    h->in_flight--;
}

static bool propose(struct nl_housekeeping *h, Nodelink__V1__Command *command) {
    if (h->in_flight >= IN_FLIGHT_MAX ||
        nl_cluster_propose(h->server->cluster, command, 0, on_proposed, h) != NL_OK) {
        return false;
    }
    h->in_flight++;
    return true;
}

static void judge(struct nl_housekeeping *h, uint64_t now) {
    static struct nl_log_limit limit;
    struct nl_judgement j;
    const struct nl_state *state = nl_cluster_state(h->server->cluster);
    for (int n = 0; n < PER_TICK && h->in_flight < IN_FLIGHT_MAX; n++) {
        if (!nl_housekeeper_next(h->core, now, state, &j)) {
            return;
        }
        if (propose(h, &j.command)) {
            nl_log_limited(&limit, now, LINES, LINES_PERIOD_MS, NL_LOG_INFO, "housekeeping", j.what,
                           j.agent_id != NULL ? "agent" : "task",
                           j.agent_id != NULL ? j.agent_id : j.task_id, NULL);
        }
    }
}

static void prune(struct nl_housekeeping *h, uint64_t now);

static void on_pruned(void *user, int result, struct nl_outcome outcome, uint64_t index,
                      uint64_t term) {
    (void)index;
    (void)term;
    struct nl_housekeeping *h = user;
    h->pruning = false;
    if (result == NL_OK && outcome.value > 0) {
        nl_log(NL_LOG_DEBUG, "housekeeping", "pruned", "tasks", nl_log_u64(outcome.value).s, NULL);
        // Perhaps there are more. Few go with one command, so the next one follows at once: more
        // tasks can end in a second than ticks would let go.
        h->next_prune_ms = 0;
        if (h->leading_since_ms != 0) {
            prune(h, nl_clock_mono_ms());
        }
    }
}

static void prune(struct nl_housekeeping *h, uint64_t now) {
    struct nl_cluster *cluster = h->server->cluster;
    const struct nl_retention keep = nl_housekeeper_retention(h->server->settings);
    Nodelink__V1__TaskPrune m;
    if (h->pruning || now < h->next_prune_ms || !nl_state_is_supported(nl_cluster_state(cluster)) ||
        !nl_housekeeper_prune(nl_cluster_state(cluster), nl_cluster_wall_ms(cluster), &keep, &m)) {
        return;
    }
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    command.body_case = NODELINK__V1__COMMAND__BODY_TASK_PRUNE;
    command.task_prune = &m;
    h->next_prune_ms = now + PRUNE_EVERY_MS;
    h->pruning = nl_cluster_propose(cluster, &command, 0, on_pruned, h) == NL_OK;
}

// ---- nodes -----------------------------------------------------------------

// How long the leader has heard nothing of the node; not longer than it leads, because what it
// did not hear as a follower says nothing. One that is no member any more is not heard at all.
static uint64_t silence(const struct nl_housekeeping *h, uint64_t node, uint64_t now) {
    const struct nl_cluster_peer_status *peer = nl_cluster_peer_next(h->server->cluster, node - 1);
    uint64_t leading = now - h->leading_since_ms;
    bool heard = peer != NULL && peer->id == node && peer->last_seen_ms < leading;
    return heard ? peer->last_seen_ms : leading;
}

static void judge_node(struct nl_housekeeping *h, uint64_t now, const struct nl_node *node) {
    uint64_t silent_ms = silence(h, node->id, now);
    uint64_t limit_ms = h->server->settings->node_down_after_ms;
    if (silent_ms < limit_ms || now < h->next_node_ms ||
        silent_ms - limit_ms < nl_cluster_patience_ms(h->server->cluster, node->id)) {
        return;
    }
    Nodelink__V1__NodeDown m = NODELINK__V1__NODE_DOWN__INIT;
    m.node = node->id;
    m.node_boot = node->boot;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    command.body_case = NODELINK__V1__COMMAND__BODY_NODE_DOWN;
    command.node_down = &m;
    if (propose(h, &command)) {
        nl_log(NL_LOG_WARN, "housekeeping", "node judged down", "node", node->name, "silent_ms",
               nl_log_u64(silent_ms).s, NULL);
        h->next_node_ms = now + 10 * TICK_MS;
    }
}

// Those of the state, not the members: a node may have been taken out of these while it was up.
static void judge_nodes(struct nl_housekeeping *h, uint64_t now) {
    struct nl_cluster *cluster = h->server->cluster;
    const struct nl_state *state = nl_cluster_state(cluster);
    const struct nl_node *node = nl_state_node_next(state, 0);
    for (; node != NULL; node = nl_state_node_next(state, node->id)) {
        if (node->up && node->id != nl_cluster_id(cluster)) {
            judge_node(h, now, node);
        }
    }
}

// ---- time and changes ------------------------------------------------------

// A process that was stopped, or a whole cluster that was suspended, heard nothing of anybody. That
// says as little about the others as what a new leader did not hear, so its clocks start anew, too.
static void check_presence(struct nl_housekeeping *h, uint64_t now) {
    if (now - h->tick_ms > AWAY_MS && h->leading_since_ms != 0) {
        h->leading_since_ms = now;
        h->restored = true;
    }
    h->tick_ms = now;
}

// Who raises the grace while agents are away wants to save their tasks, so their clocks start anew.
static bool times_changed(const struct nl_housekeeping *h) {
    const struct nl_settings *s = h->server->settings;
    return s->unreachable_after_ms != h->unreachable_after_ms ||
           s->disconnect_grace_ms != h->disconnect_grace_ms;
}

static void set_clocks(struct nl_housekeeping *h, uint64_t now) {
    struct nl_housekeeping_times times = times_of(h);
    h->restored = false;
    h->unreachable_after_ms = times.unreachable_after_ms;
    h->disconnect_grace_ms = times.disconnect_grace_ms;
    noted(nl_housekeeper_lead(h->core, now, &times, nl_cluster_state(h->server->cluster)));
}

static void manage_backlog(struct nl_housekeeping *h, uint64_t now) {
    static struct nl_log_limit limit;
    struct nl_rpc_server_stats stats;
    const char *why;
    nl_rpc_server_throttle(h->server->grpc, !nl_node_life_takes_agents(h->server->life, &why));
    nl_rpc_server_stats(h->server->grpc, &stats);
    bool backlog = stats.backlog_ms != 0 && now < stats.backlog_ms + BACKLOG_KEPT_MS;
    nl_cluster_set_backlog(h->server->cluster, backlog);
    if (backlog) {
        nl_log_limited(&limit, now, 1, BACKLOG_LOG_MS, NL_LOG_INFO, "housekeeping",
                       "new connections are queued; disconnected agents get more time to return",
                       "queued", nl_log_u64(stats.connections_queued).s, NULL);
    }
}

static void spare_waiting_agents(struct nl_housekeeping *h, uint64_t now) {
    struct nl_housekeeping_times times = times_of(h);
    const struct nl_cluster_peer_status *peer = nl_cluster_peer_next(h->server->cluster, 0);
    for (; peer != NULL; peer = nl_cluster_peer_next(h->server->cluster, peer->id)) {
        if (peer->backlog && peer->last_seen_ms < BACKLOG_KEPT_MS) {
            nl_housekeeper_on_backlog(h->core, now, &times);
        }
    }
}

static void on_timer(uv_timer_t *timer) {
    struct nl_housekeeping *h = timer->data;
    uint64_t now = nl_clock_mono_ms();
    check_presence(h, now);
    manage_backlog(h, now);
    if (h->leading_since_ms == 0 || nl_cluster_wall_ms(h->server->cluster) == 0) {
        return;
    }
    if (h->restored || times_changed(h)) {
        set_clocks(h, now);
    }
    judge_nodes(h, now);
    spare_waiting_agents(h, now);
    judge(h, now);
    prune(h, now);
}

void nl_housekeeping_start(struct nl_housekeeping *h) {
    uv_timer_start(&h->timer, on_timer, TICK_MS, TICK_MS);
}

void nl_housekeeping_on_effect(struct nl_housekeeping *h, const struct nl_effect *effect) {
    if (h->leading_since_ms == 0) {
        return;
    }
    struct nl_housekeeping_times times = times_of(h);
    uint64_t now = nl_clock_mono_ms();
    if (effect->kind == NL_EFFECT_AGENT) {
        noted(nl_housekeeper_on_agent(h->core, now, &times, effect->agent, effect->old_connection));
    } else if (effect->kind == NL_EFFECT_TASK) {
        noted(nl_housekeeper_on_task(h->core, now, &times, effect->task, effect->old_state));
    }
}

void nl_housekeeping_on_restored(struct nl_housekeeping *h) {
    h->restored = true;
}

// The state is looked through on the next tick, not inside of Raft's callback.
void nl_housekeeping_on_role(struct nl_housekeeping *h, enum nl_cluster_role role) {
    bool leads = role == NL_ROLE_LEADER;
    if (leads && h->leading_since_ms == 0) {
        h->leading_since_ms = nl_clock_mono_ms();
        h->restored = true;
    } else if (!leads) {
        h->leading_since_ms = 0;
        nl_housekeeper_follow(h->core);
    }
}
