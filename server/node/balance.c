#include "server/node/balance.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/load.h"
#include "cluster/state/fleet.h"
#include "common/base/clock.h"
#include "common/base/log.h"
#include "server/agents/session.h"
#include "server/agents/sessions.h"
#include "server/node/balance_core.h"
#include "server/node/node_life.h"

enum {
    TICK_MS = 100,
    COUNT_EVERY_MS = 2000,
    MOVE_MS = 10000,      // an agent that was asked is gone by then, or doesn't get there
    ASKED_PER_TICK = 10,  // a new stream with TLS costs its node 2 ms
    NODES_MAX = 32,
    SILENCE_MS_MAX = 2000,
    BUSY_MS = 100,  // no agent is asked to move while requests wait this long at a node
};

struct way {
    struct nl_balance_way core;
    char agent[NL_STATE_ID_MAX + 1];  // that was asked
};

struct nl_balance {
    struct nl_server *server;
    uv_timer_t timer;
    uint64_t settled_at_ms;      // the nodes are what they were since long enough
    uint64_t places[NODES_MAX];  // nodes that agents may be asked to go to
    struct way ways[NODES_MAX];  // to each of them
    size_t n_places;
    struct nl_balance_node nodes[NODES_MAX];  // the agents of each of them
    size_t n_nodes;
    uint64_t count_at_ms;
    uint64_t to_ask;               // so many are still to be asked
    bool logged;                   // the current round has been logged
    uint64_t departures_until_ms;  // an agent that was asked may still be here
};

struct nl_balance *nl_balance_new(struct nl_server *server) {
    struct nl_balance *b = calloc(1, sizeof *b);
    if (b != NULL) {
        b->server = server;
        uv_timer_init(server->loop, &b->timer);
        b->timer.data = b;
    }
    return b;
}

void nl_balance_stop(struct nl_balance *b) {
    if (b != NULL) {
        uv_timer_stop(&b->timer);
    }
}

static void on_timer_closed(uv_handle_t *handle) {
    free(handle->data);
}

void nl_balance_close(struct nl_balance *b) {
    if (b != NULL) {
        uv_close((uv_handle_t *)&b->timer, on_timer_closed);
    }
}

// ---- places ----------------------------------------------------------------

// The state says "up" of a node that others hear, even if nothing that it proposes gets into the
// log: it refuses agents, so none is asked to go there. So does one that is about to stop.
static bool is_place(struct nl_cluster *cluster, const struct nl_node *node) {
    const struct nl_cluster_peer_status *peer = nl_cluster_peer_next(cluster, node->id - 1);
    return node->up && peer != NULL && peer->id == node->id && !peer->cut_off && !peer->retires &&
           peer->last_seen_ms <= SILENCE_MS_MAX;
}

// true: they are others than before.
static bool find_places(struct nl_balance *b, const struct nl_state *state) {
    const struct nl_node *node = nl_state_node_next(state, 0);
    size_t n = 0;
    bool changed = false;
    for (; node != NULL && n < NODES_MAX; node = nl_state_node_next(state, node->id)) {
        if (is_place(b->server->cluster, node)) {
            changed = changed || n >= b->n_places || b->places[n] != node->id;
            b->places[n++] = node->id;
        }
    }
    changed = changed || n != b->n_places;
    b->n_places = n;
    if (changed) {
        memset(b->ways, 0, sizeof b->ways);
    }
    return changed;
}

static void note_asked(struct nl_balance *b, uint64_t to, const char *agent, uint64_t now_ms) {
    for (size_t i = 0; i < b->n_places; i++) {
        struct way *way = &b->ways[i];
        if (b->places[i] == to && nl_balance_way_asked(&way->core, now_ms + MOVE_MS)) {
            snprintf(way->agent, sizeof way->agent, "%s", agent);
        }
    }
}

static void look(struct nl_balance *b, const struct nl_state *state, uint64_t now_ms) {
    for (size_t i = 0; i < b->n_places; i++) {
        struct way *way = &b->ways[i];
        if (way->core.look_at_ms == 0 || now_ms < way->core.look_at_ms) {
            continue;
        }
        const struct nl_agent *agent = nl_state_agent(state, way->agent);
        if (agent == NULL || agent->connection != NL_AGENT_CONNECTED) {
            way->core.look_at_ms = 0;  // that says nothing of the node
        } else if (nl_balance_way_seen(&way->core, now_ms, agent->owner == b->places[i])) {
            const struct nl_node *node = nl_state_node(state, b->places[i]);
            b->to_ask = 0;  // the next count leaves it out
            nl_log(NL_LOG_WARN, "node",
                   "agents asked to move to a node do not arrive, so rebalancing pauses for ten "
                   "minutes; check that node's agents-max, and that agents can reach its address",
                   "to", node->name, "address", node->grpc_address, NULL);
        }
    }
}

static void wait_for_calm(struct nl_balance *b) {
    b->settled_at_ms = nl_clock_mono_ms() + b->server->settings->rebalance_after_ms;
}

// ---- count -----------------------------------------------------------------

// Else others would be asked in the place of those that have not arrived yet. An agent departs for
// as long as the state counts it here, even if its stream is already closing.
static void count_departing(struct nl_balance *b, const struct nl_state *state, uint64_t own,
                            uint64_t now_ms) {
    const struct nl_session *s = nl_sessions_first(b->server->sessions);
    for (; s != NULL && now_ms < b->departures_until_ms; s = s->all_next) {
        if (now_ms < s->moves_until_ms && nl_session_core_is_current(s->core, state)) {
            nl_balance_depart(b->nodes, b->n_nodes, own);
        }
    }
}

static void count(struct nl_balance *b, const struct nl_state *state, uint64_t now_ms) {
    uint64_t own = nl_cluster_id(b->server->cluster);
    b->count_at_ms = now_ms + COUNT_EVERY_MS;
    b->n_nodes = 0;
    for (size_t i = 0; i < b->n_places; i++) {
        if (nl_balance_way_open(&b->ways[i].core, now_ms)) {
            b->nodes[b->n_nodes++] =
                (struct nl_balance_node){b->places[i], nl_state_node_agents(state, b->places[i])};
        }
    }
    count_departing(b, state, own, now_ms);
    b->to_ask = nl_balance_surplus(b->nodes, b->n_nodes, own);
    b->logged = false;
}

// ---- ask -------------------------------------------------------------------

// A round is logged at its first request, because a busy cluster may drop it before that.
static void log_round(struct nl_balance *b) {
    if (b->logged) {
        return;
    }
    b->logged = true;
    nl_log(NL_LOG_INFO, "node", "rebalancing: asking agents to move to nodes with fewer agents",
           "agents", nl_log_u64(b->to_ask).s, "of",
           nl_log_u64(nl_sessions_count(b->server->sessions)).s, NULL);
}

static void ask_one(struct nl_balance *b, const struct nl_state *state, struct nl_session *s,
                    uint64_t now_ms) {
    const struct nl_balance_node *to = nl_balance_place(b->nodes, b->n_nodes);
    const struct nl_node *node = nl_state_node(state, to->id);
    uint64_t after_ms = b->server->settings->rebalance_after_ms;
    s->moves_until_ms = b->departures_until_ms = now_ms + MOVE_MS;
    s->stays_until_ms = now_ms + (after_ms > MOVE_MS ? after_ms : MOVE_MS);
    if (to->id != nl_cluster_id(b->server->cluster)) {
        note_asked(b, to->id, s->agent_id, now_ms);
    }
    nl_session_post(
        s, &(struct nl_session_event){.kind = NL_SESSION_EV_MOVE, .text = node->grpc_address});
}

// Who has nothing to do goes first: nobody reads output of it.
static void ask(struct nl_balance *b, const struct nl_state *state, uint64_t now_ms) {
    if (nl_cluster_delay_ms(b->server->cluster) > BUSY_MS) {
        // Agents can arrive elsewhere during the wait, which may leave nothing to even out.
        if (!b->logged || now_ms >= b->count_at_ms) {
            count(b, state, now_ms);
        }
        return;
    }
    unsigned left = b->to_ask < ASKED_PER_TICK ? (unsigned)b->to_ask : ASKED_PER_TICK;
    for (int idle = 1; idle >= 0; idle--) {
        struct nl_session *s = nl_sessions_first(b->server->sessions);
        for (; s != NULL && left > 0; s = s->all_next) {
            if (now_ms >= s->stays_until_ms && nl_session_core_movable(s->core) &&
                nl_session_core_idle(s->core) == (idle == 1)) {
                log_round(b);
                ask_one(b, state, s, now_ms);
                left--;
                b->to_ask--;
            }
        }
    }
    if (left > 0) {
        b->to_ask = 0;  // the others came or were asked a moment ago, or can't be asked
    }
}

// ---- time ------------------------------------------------------------------

static void on_timer(uv_timer_t *timer) {
    struct nl_balance *b = timer->data;
    const char *why;
    uint64_t now_ms = nl_clock_mono_ms();
    const struct nl_state *state = nl_cluster_state(b->server->cluster);
    if (find_places(b, state)) {
        wait_for_calm(b);
    }
    look(b, state, now_ms);
    if (b->server->settings->rebalance_after_ms == 0 || now_ms < b->settled_at_ms ||
        !nl_node_life_takes_agents(b->server->life, &why)) {
        b->to_ask = 0;
    } else if (b->to_ask > 0) {
        ask(b, state, now_ms);
    } else if (now_ms >= b->count_at_ms) {
        count(b, state, now_ms);
    }
}

void nl_balance_start(struct nl_balance *b) {
    wait_for_calm(b);
    uv_timer_start(&b->timer, on_timer, TICK_MS, TICK_MS);
}

// A node came or went: it may do so again, and agents look for their places by themselves.
void nl_balance_on_effect(struct nl_balance *b, const struct nl_effect *effect) {
    if (effect->kind == NL_EFFECT_NODE) {
        wait_for_calm(b);
    }
}
