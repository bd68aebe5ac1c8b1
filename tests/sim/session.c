// Simulates the node's side of agent streams. This file replaces session.c and sessions.c in
// server/agents and drives the real session_core.h on the simulated cluster and streams.

#include "server/agents/session_core.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>
#include <utlist.h>

#include "common/base/err.h"
#include "tests/sim/agents.h"
#include "tests/sim/settings.h"

enum {
    ACTIONS_PER_TURN = 256,
    REGISTER_TIMEOUT_MS = 5000,
    REPORT_TIMEOUT_MS = 10000,
    AUTH_TIMEOUT_MS = 3000,
    STREAMS_PER_AGENT_MAX = 4,
};

struct sim_session {
    struct sim_pending turn;  // runs in the node's next loop iteration
    struct sim_node *node;
    struct nl_session_core *core;
    struct sim_stream *stream;  // NULL once the stream has ended
    uint64_t number, tick_us;   // tick_us: time of the core's next tick; UINT64_MAX: none
    unsigned agent;
    unsigned pending;  // callbacks that still need the session
    bool posted, left, tick_due, writable, finished;
    struct sim_session *prev, *next;
};

static struct sim_session *sessions[SIM_NODES_MAX];
static uint64_t last_number;

static uint64_t now_ms(void) {
    return sim.now_us / SIM_MS;
}

static bool is_standby(const struct sim_session *s) {
    return nl_session_core_state(s->core) == NL_SESSION_STANDBY;
}

// ---- the turn ------------------------------------------------------------------------

static void run_turn(struct sim_pending *pending, enum sim_how how);

static void post_turn(struct sim_session *s) {
    if (!s->posted) {
        s->posted = true;
        s->turn.run = run_turn;
        s->turn.digest = s->number;
        sim_post(s->node, 0, &s->turn);
    }
}

static void post(struct sim_session *s, const struct nl_session_event *event) {
    nl_session_core_step(s->core, now_ms(), event);
    post_turn(s);
}

struct report {
    struct sim_session *session;
    struct sim_node *node;
    uint32_t life, attempt;
    enum nl_session_purpose purpose;
    char task_id[NL_STATE_ID_MAX + 1];
};

static void on_proposed(void *user, int result, struct nl_outcome outcome, uint64_t index,
                        uint64_t term) {
    struct report *r = user;
    (void)index, (void)term;
    if (r->node->up && r->node->life == r->life) {
        r->session->pending--;
        post(r->session, &(struct nl_session_event){.kind = r->purpose == NL_SESSION_REGISTER
                                                                ? NL_SESSION_EV_REGISTERED
                                                                : NL_SESSION_EV_PROPOSED,
                                                    .purpose = r->purpose,
                                                    .task_id = r->task_id,
                                                    .attempt = r->attempt,
                                                    .result = result,
                                                    .outcome = outcome});
    }
    free(r);
}

static int propose(struct sim_session *s, struct nl_session_action *a) {
    struct report *r = calloc(1, sizeof *r);
    assert(r != NULL && strlen(a->task_id) < sizeof r->task_id);
    r->session = s;
    r->node = s->node;
    r->life = s->node->life;
    r->purpose = a->purpose;
    r->attempt = a->attempt;
    memcpy(r->task_id, a->task_id, strlen(a->task_id) + 1);
    uint64_t timeout = a->purpose == NL_SESSION_REGISTER ? REGISTER_TIMEOUT_MS : REPORT_TIMEOUT_MS;
    int rv = nl_cluster_propose(s->node->cluster, &a->command, timeout, on_proposed, r);
    if (rv != NL_OK) {
        free(r);
        return rv;
    }
    s->pending++;
    return NL_OK;
}

static int perform(struct sim_session *s, struct nl_session_action *a) {
    SIM_CHECK(!is_standby(s) || a->purpose == NL_SESSION_PONG, "a standby connection performs '%s'",
              nl_session_purpose_name(a->purpose));
    if (a->purpose != NL_SESSION_PING && a->purpose != NL_SESSION_PONG) {
        sim_note("node %u, agent %u, epoch %llu: %s %s", s->node->index + 1, s->agent + 1,
                 (unsigned long long)nl_session_core_epoch(s->core),
                 nl_session_purpose_name(a->purpose),
                 a->purpose == NL_SESSION_END ? a->text : a->task_id);
    }
    switch (a->kind) {
        case NL_SESSION_SEND:
            return s->stream != NULL ? sim_stream_send(s->stream, &a->frame) : NL_ECLOSED;
        case NL_SESSION_PROPOSE:
            return propose(s, a);
        case NL_SESSION_FINISH_STREAM:
            if (s->stream != NULL) {
                sim_stream_finish(s->stream, (int)a->code, a->text);
                s->finished = true;
            }
            return NL_OK;
    }
    return NL_OK;
}

static void tick(uint64_t number) {
    for (unsigned i = 0; i < sim.n; i++) {
        struct sim_session *s;
        DL_FOREACH (sessions[i], s) {
            if (s->number == number && s->tick_us <= sim.now_us) {
                s->tick_us = UINT64_MAX;
                s->tick_due = true;
                post_turn(s);
                return;
            }
        }
    }
}

static void arm(struct sim_session *s) {
    uint64_t at = nl_session_core_deadline(s->core);
    uint64_t at_us = at == UINT64_MAX ? at : at * SIM_MS;
    at_us = at_us > sim.now_us ? at_us : sim.now_us + SIM_MS;
    if (at_us < s->tick_us) {
        s->tick_us = at_us;
        sim_at(at_us, tick, s->number);
    }
}

static void closed(struct sim_session *s, enum nl_rpc_code code) {
    if (s->stream != NULL) {
        sim_stream_set_session(s->stream, NULL);
        s->stream = NULL;
        post(s, &(struct nl_session_event){.kind = NL_SESSION_EV_GONE,
                                           .code = code,
                                           .text = "the agent's connection went away"});
    }
}

static void act(struct sim_session *s) {
    struct nl_session_action action;
    struct nl_cluster *cluster = s->node->cluster;
    int n = 0;
    nl_session_core_set_wall(s->core, now_ms(), nl_cluster_wall_ms(cluster));
    while (n < ACTIONS_PER_TURN &&
           nl_session_core_next(s->core, now_ms(), nl_cluster_state(cluster), &action)) {
        nl_session_core_done(s->core, now_ms(), &action, perform(s, &action));
        n++;
    }
    if (n == ACTIONS_PER_TURN) {
        post_turn(s);
    }
    arm(s);
}

static void check_orphan(struct sim_node *node, const struct nl_agent *agent);

static void leave(struct sim_session *s) {
    char id[16];
    s->left = true;
    if (nl_session_core_epoch(s->core) != 0) {
        sim_nursing_leave(s->node, s->agent, nl_session_core_epoch(s->core));
    }
    sim_agent_name(s->agent, id);
    const struct nl_agent *agent = nl_state_agent(nl_cluster_state(s->node->cluster), id);
    if (agent != NULL) {
        check_orphan(s->node, agent);
    }
}

static void session_free(struct sim_session *s) {
    DL_DELETE(sessions[s->node->index], s);
    nl_session_core_free(s->core);
    free(s);
}

static void run_turn(struct sim_pending *pending, enum sim_how how) {
    struct sim_session *s = (struct sim_session *)pending;
    s->posted = false;
    if (how != SIM_DONE) {
        return;  // sim_sessions_free frees the session
    }
    if (s->tick_due) {
        s->tick_due = false;
        nl_session_core_step(s->core, now_ms(),
                             &(struct nl_session_event){.kind = NL_SESSION_EV_TICK});
    }
    if (s->writable) {
        s->writable = false;
        nl_session_core_step(s->core, now_ms(),
                             &(struct nl_session_event){.kind = NL_SESSION_EV_WRITABLE});
    }
    act(s);
    if (s->finished) {
        s->finished = false;
        closed(s, NL_RPC_OK);
    }
    if (!s->left && nl_session_core_settled(s->core)) {
        leave(s);
    }
    if (nl_session_core_finished(s->core) && s->pending == 0 && !s->posted) {
        session_free(s);
    }
}

// ---- the stream ------------------------------------------------------------------------

void sim_session_message(struct sim_session *s, const Nodelink__V1__TaskResponse *frame) {
    post(s, &(struct nl_session_event){.kind = NL_SESSION_EV_FRAME, .frame = frame});
}

void sim_session_half_closed(struct sim_session *s) {
    post(s,
         &(struct nl_session_event){
             .kind = NL_SESSION_EV_CLOSE, .code = NL_RPC_OK, .text = "the agent ended its side"});
}

void sim_session_writable(struct sim_session *s) {
    s->writable = true;
    post_turn(s);
}

void sim_session_closed(struct sim_session *s) {
    closed(s, NL_RPC_CANCELLED);
}

static bool token_ok(const struct sim_session *s) {
    char id[16];
    uint8_t token[32];
    sim_agent_name(s->agent, id);
    sim_agent_token(s->agent, token);
    const struct nl_agent *agent = nl_state_agent(nl_cluster_state(s->node->cluster), id);
    return agent != NULL && agent->tokens > 0 && memcmp(agent->token_sha256[0], token, 32) == 0;
}

static void authorized(struct sim_session *s) {
    sim_stream_headers(s->stream);
    post(s, &(struct nl_session_event){.kind = NL_SESSION_EV_AUTHORIZED});
}

static void refuse(struct sim_session *s, enum nl_rpc_code code, const char *text) {
    post(s, &(struct nl_session_event){.kind = NL_SESSION_EV_REFUSED, .code = code, .text = text});
}

// Checks the agent's token again after this node has caught up, because the first check may have
// used stale state.
static void on_caught_up(void *user, int result, uint64_t index, uint64_t term) {
    struct report *r = user;
    struct sim_session *s = r->session;
    (void)index, (void)term;
    if (r->node->up && r->node->life == r->life) {
        s->pending--;
        if (s->stream == NULL) {
            post_turn(s);
        } else if (token_ok(s)) {
            authorized(s);
        } else if (result != NL_OK) {
            refuse(s, NL_RPC_UNAVAILABLE, "this node has no quorum; try another");
        } else {
            refuse(s, NL_RPC_UNAUTHENTICATED, "wrong agent id or token");
        }
    }
    free(r);
}

static void check_token(struct sim_session *s) {
    if (token_ok(s)) {
        authorized(s);
        return;
    }
    struct report *r = calloc(1, sizeof *r);
    assert(r != NULL);
    *r = (struct report){.session = s, .node = s->node, .life = s->node->life};
    if (nl_cluster_read(s->node->cluster, AUTH_TIMEOUT_MS, on_caught_up, r) == NL_OK) {
        s->pending++;
    } else {
        free(r);
        refuse(s, NL_RPC_UNAVAILABLE, "this node is too busy; try another");
    }
}

static struct sim_session *session_new(struct sim_node *node, struct sim_stream *stream,
                                       unsigned agent) {
    static const uint64_t standby_within_ms = 300;
    static const char *addresses[SIM_NODES_MAX];
    char id[16];
    struct sim_session *s = calloc(1, sizeof *s);
    assert(s != NULL);
    sim_agent_name(agent, id);
    for (unsigned i = 0; i < sim.n; i++) {
        addresses[i] = sim.nodes[i].address;
    }
    struct nl_session_config config = {.agent_id = id,
                                       .address = id,
                                       .extended = true,
                                       .standby = sim_stream_is_standby(stream),
                                       .standby_within_ms = &standby_within_ms,
                                       .node = node->id,
                                       .node_boot = nl_cluster_boot(node->cluster),
                                       .node_name = node->address,
                                       .cluster_name = "sim",
                                       .servers = addresses,
                                       .n_servers = sim.n,
                                       .ping_interval_ms = SIM_PING_MS,
                                       .disconnect_grace_ms = &sim_disconnect_ms,
                                       .leave_orphans = sim_settings()->leave_orphans};
    sim_agent_token(agent, config.token_sha256);
    int rv = nl_session_core_new(&config, now_ms(), &s->core);
    assert(rv == NL_OK);
    (void)rv;
    s->node = node;
    s->stream = stream;
    s->agent = agent;
    s->number = ++last_number;
    s->tick_us = UINT64_MAX;
    DL_APPEND(sessions[node->index], s);
    sim_stream_set_session(stream, s);
    return s;
}

void sim_session_accept(struct sim_node *node, struct sim_stream *stream, unsigned agent) {
    struct sim_session *other;
    unsigned n = 0;
    DL_FOREACH (sessions[node->index], other) {
        n += other->agent == agent;
        if (other->agent == agent && is_standby(other) && sim_stream_is_standby(stream)) {
            refuse(other, NL_RPC_UNAVAILABLE, "the agent opened another standby connection");
        }
    }
    if (!sim_node_takes_agents(node)) {
        sim_stream_finish(stream, NL_RPC_UNAVAILABLE, "this node has no quorum; try another");
    } else if (n >= STREAMS_PER_AGENT_MAX) {
        sim_stream_finish(stream, NL_RPC_RESOURCE_EXHAUSTED, "too many streams of this agent");
    } else {
        check_token(session_new(node, stream, agent));
    }
}

// ---- changes of the state ----------------------------------------------------------------

static bool has_stream_of(const struct sim_node *node, unsigned agent, uint64_t epoch) {
    const struct sim_session *s;
    DL_FOREACH (sessions[node->index], s) {
        if (s->agent == agent && (nl_session_core_state(s->core) == NL_SESSION_REGISTERING ||
                                  nl_session_core_epoch(s->core) == epoch)) {
            return true;
        }
    }
    return false;
}

// Proposes a disconnect if the state shows the agent as connected to this node but no such stream
// exists.
static void check_orphan(struct sim_node *node, const struct nl_agent *agent) {
    int index = sim_agent_of(agent->id);
    if (index >= 0 && agent->connection == NL_AGENT_CONNECTED && agent->owner == node->id &&
        agent->owner_boot == nl_cluster_boot(node->cluster) &&
        !has_stream_of(node, (unsigned)index, agent->epoch)) {
        sim_nursing_leave(node, (unsigned)index, agent->epoch);
    }
}

static void tell(struct sim_node *node, const char *agent_id, const struct nl_session_event *e) {
    struct sim_session *s;
    int agent = sim_agent_of(agent_id);
    DL_FOREACH (sessions[node->index], s) {
        if ((int)s->agent == agent) {
            post(s, e);
        }
    }
}

void sim_sessions_effect(struct sim_node *node, const struct nl_effect *effect) {
    if (effect->kind == NL_EFFECT_AGENT) {
        tell(node, effect->agent->id, &(struct nl_session_event){.kind = NL_SESSION_EV_AGENT});
        check_orphan(node, effect->agent);
    } else if (effect->kind == NL_EFFECT_TASK || effect->kind == NL_EFFECT_TASK_PRUNED) {
        bool pruned = effect->kind == NL_EFFECT_TASK_PRUNED;
        tell(node, effect->task->spec->agent_id,
             &(struct nl_session_event){.kind = pruned ? NL_SESSION_EV_PRUNED : NL_SESSION_EV_TASK,
                                        .task = effect->task});
    }
}

void sim_sessions_restored(struct sim_node *node) {
    struct sim_session *s;
    DL_FOREACH (sessions[node->index], s) {
        post(s, &(struct nl_session_event){.kind = NL_SESSION_EV_RESTORED});
    }
    const struct nl_state *state = nl_cluster_state(node->cluster);
    const struct nl_agent *agent = nl_state_agent_next(state, NULL);
    for (; agent != NULL; agent = nl_state_agent_next(state, agent->id)) {
        check_orphan(node, agent);
    }
}

// ---- all of them ---------------------------------------------------------------------------

void sim_sessions_free(struct sim_node *node) {
    while (sessions[node->index] != NULL) {
        session_free(sessions[node->index]);
    }
}

void sim_sessions_drain(struct sim_node *node, uint64_t grace_ms) {
    struct sim_session *s;
    DL_FOREACH (sessions[node->index], s) {
        post(s, &(struct nl_session_event){.kind = NL_SESSION_EV_DRAIN,
                                           .text = "this node has no leader; try another",
                                           .grace_ms = grace_ms});
    }
}

void sim_sessions_shed(struct sim_node *node) {
    struct sim_session *s;
    DL_FOREACH (sessions[node->index], s) {
        if (is_standby(s)) {
            refuse(s, NL_RPC_RESOURCE_EXHAUSTED, "this node is low on memory");
        }
    }
}

struct sim_node *sim_standby_node(unsigned agent) {
    for (unsigned i = 0; i < sim.n; i++) {
        struct sim_session *s;
        DL_FOREACH (sessions[i], s) {
            if (s->agent == agent && is_standby(s)) {
                return s->node;
            }
        }
    }
    return NULL;
}

bool sim_session_move(struct sim_node *node, unsigned agent, unsigned to) {
    struct sim_session *s;
    DL_FOREACH (sessions[node->index], s) {
        if (s->agent == agent && nl_session_core_movable(s->core)) {
            sim_note("node %u asks agent %u to move to node %u", node->index + 1, agent + 1,
                     to + 1);
            post(s, &(struct nl_session_event){.kind = NL_SESSION_EV_MOVE,
                                               .text = sim.nodes[to].address});
            return true;
        }
    }
    return false;
}
