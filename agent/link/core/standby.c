// The standby connection: an authenticated stream to a second node on which no Hello has been sent.
// It has no epoch, and carries only pings and the hint that a node is gone. To fail over, conn.c
// uses it in place of a new stream.
#include <stdlib.h>
#include <string.h>

#include "agent/link/core/internal.h"
#include "common/link/timing.h"

enum { CODE_RESOURCE_EXHAUSTED = 8 };

bool nl_link_core_has_standby(const struct nl_link_core *core) {
    return core->standby.conn.state == NL_LINK_UP;
}

static bool is_standby_wanted(const struct nl_link_core *core) {
    return core->options.standby && core->standby.within_ms != 0 && !core->stopping &&
           core->main.state == NL_LINK_UP && !core->main.draining;
}

// Schedules the next attempt. The delay before each round of attempts spreads the handshakes of
// many agents over time, and doubles after a failed round. A full node refuses many agents, so the
// attempt after such a refusal is spread in the same way.
static void schedule_next_attempt(struct nl_link_core *core) {
    struct nl_link_standby *s = &core->standby;
    size_t round = core->servers.count > NL_LINK_STANDBY_ROUND_MIN ? core->servers.count
                                                                   : NL_LINK_STANDBY_ROUND_MIN;
    uint64_t wait_ms = NL_LINK_STANDBY_NEXT_ADDRESS_MS;
    if (s->failures % round == 0 || s->node_full) {
        size_t rounds = s->failures / round;
        wait_ms = s->within_ms << (rounds < NL_LINK_STANDBY_DOUBLINGS_MAX
                                       ? rounds
                                       : NL_LINK_STANDBY_DOUBLINGS_MAX);
        wait_ms = wait_ms < NL_LINK_STANDBY_WAIT_MS_MAX ? wait_ms : NL_LINK_STANDBY_WAIT_MS_MAX;
    }
    s->node_full = false;
    s->due_ms = core->now_ms + wait_ms - core->random % (wait_ms / 2 + 1);
}

static void clear_and_reschedule(struct nl_link_core *core) {
    struct nl_link_standby *s = &core->standby;
    free(s->conn.address);
    memset(&s->conn, 0, sizeof s->conn);
    s->pinged = s->checked = false;
    schedule_next_attempt(core);
}

void nl_link_standby_reset(struct nl_link_core *core) {
    if (core->standby.conn.state != NL_LINK_NONE) {
        nl_link_do(core, NL_LINK_CANCEL, core->standby.conn.call);
    }
    core->standby.failures = 0;
    clear_and_reschedule(core);
}

// A failing node loses the standby connections of all its agents at once. An established standby is
// therefore replaced only after the full delay, which spreads the new handshakes.
static void on_standby_ended(struct nl_link_core *core, const char *why) {
    struct nl_link_standby *s = &core->standby;
    if (s->conn.state == NL_LINK_UP) {
        nl_link_log_conn(core, NL_LOG_INFO, "standby connection closed", &s->conn, why);
        s->failures = 0;
    } else {
        nl_link_log_conn(core, s->failures < NL_LINK_STANDBY_ROUND_MIN ? NL_LOG_INFO : NL_LOG_DEBUG,
                         "no standby connection", &s->conn, why);
        s->failures++;
    }
    clear_and_reschedule(core);
}

static void cancel_standby(struct nl_link_core *core, const char *why) {
    nl_link_do(core, NL_LINK_CANCEL, core->standby.conn.call);
    on_standby_ended(core, why);
}

// ---- what nodes send -------------------------------------------------------

static bool is_on_owner_node(const struct nl_link_standby *s) {
    return s->node != NULL && s->owner != NULL && strcmp(s->node, s->owner) == 0;
}

void nl_link_standby_offer(struct nl_link_core *core, uint64_t within_ms) {
    struct nl_link_standby *s = &core->standby;
    s->within_ms =
        within_ms < NL_LINK_STANDBY_WAIT_MS_MAX ? within_ms : NL_LINK_STANDBY_WAIT_MS_MAX;
    if (within_ms == 0 || s->conn.state != NL_LINK_UP || is_on_owner_node(s)) {
        nl_link_standby_reset(core);
    }
}

void nl_link_standby_welcome(struct nl_link_core *core, const Nodelink__V1__Welcome *welcome) {
    free(core->standby.owner);
    core->standby.owner = nl_link_strdup(core, welcome->node);
    nl_link_standby_offer(core, welcome->standby_within_ms);
}

static void on_standby_headers(struct nl_link_core *core, const struct nl_link_event *event) {
    struct nl_link_standby *s = &core->standby;
    if (!event->headers.extended) {
        return;  // the node's refusal follows, with its reason
    }
    if (!event->headers.standby || event->headers.node == NULL) {
        cancel_standby(core, "the node does not support standby connections");
        return;
    }
    free(s->node);
    s->node = nl_link_strdup(core, event->headers.node);
    if (is_on_owner_node(s)) {
        cancel_standby(core, "the address leads to the agent's own node");
        return;
    }
    if (s->owner != NULL && core->main.state == NL_LINK_UP &&
        strcmp(s->conn.address, core->main.address) == 0) {
        nl_link_servers_mark_shared(&core->servers, s->conn.address);
    }
    s->conn.state = NL_LINK_UP;
    s->due_ms = core->now_ms + NL_LINK_STANDBY_PING_MS;
    nl_link_log_conn(core, NL_LOG_INFO, "standby connection ready", &s->conn, NULL);
}

static void on_standby_pong(struct nl_link_core *core, const Nodelink__V1__Pong *pong) {
    struct nl_link_standby *s = &core->standby;
    if (pong->nonce == s->conn.ping_nonce && s->pinged) {
        s->pinged = false;
        if (pong->ping_interval_ms != 0) {
            uint64_t asked_ms = pong->ping_interval_ms;
            s->due_ms =
                core->now_ms +
                (asked_ms < NL_LINK_STANDBY_PING_MS_MAX ? asked_ms : NL_LINK_STANDBY_PING_MS_MAX);
        }
    }
    for (size_t i = 0; i < pong->n_gone && s->conn.state == NL_LINK_UP; i++) {
        if (s->owner != NULL && strcmp(pong->gone[i], s->owner) == 0) {
            nl_link_silence_suspect(core, &core->main);
        }
    }
}

void nl_link_standby_event(struct nl_link_core *core, const struct nl_link_event *event) {
    if (event->type == NL_LINK_CALL_HEADERS) {
        on_standby_headers(core, event);
    } else if (event->type == NL_LINK_CALL_CLOSED) {
        core->standby.node_full = event->closed.code == CODE_RESOURCE_EXHAUSTED;
        on_standby_ended(core, event->closed.message);
    } else if (event->type == NL_LINK_CALL_MESSAGE &&
               event->request->control_case == NODELINK__V1__TASK_REQUEST__CONTROL_PONG) {
        on_standby_pong(core, event->request->pong);
    }
}

// ---- time ------------------------------------------------------------------

static void connect_standby(struct nl_link_core *core) {
    struct nl_link_standby *s = &core->standby;
    const char *address =
        nl_link_servers_pick_standby(&core->servers, core->main.address, s->failures);
    s->due_ms = core->now_ms + NL_LINK_STANDBY_CONNECT_MS;
    s->conn.address = address != NULL ? nl_link_strdup(core, address) : NULL;
    if (s->conn.address != NULL) {
        s->conn.call = ++core->next_call;
        s->conn.state = NL_LINK_CONNECTING;
        nl_link_do_connect(core, &s->conn);
    }
}

// Pings the standby. If the agent's main node falls silent, the fault may be in the agent's own
// network, so the standby must then answer a ping before the agent relies on it.
static void keep_alive(struct nl_link_core *core, bool due) {
    struct nl_link_standby *s = &core->standby;
    bool silent = core->main.missed > 0;
    if (!s->pinged && (due || (silent && !s->checked))) {
        nl_link_ping(core, &s->conn);
        s->pinged = true;
        s->due_ms = core->now_ms + NL_LINK_STANDBY_PING_MS;
    }
    s->checked = silent;
}

void nl_link_standby_tick(struct nl_link_core *core) {
    struct nl_link_standby *s = &core->standby;
    bool due = nl_link_standby_deadline_ms(core) <= core->now_ms;
    if (s->conn.state == NL_LINK_NONE) {
        if (due) {
            connect_standby(core);
        }
    } else if (due && (s->conn.state == NL_LINK_CONNECTING || s->pinged)) {
        cancel_standby(core, "the node does not respond");
    } else if (s->conn.state == NL_LINK_UP) {
        keep_alive(core, due);
    }
    nl_link_silence_check_standby(core);
}

uint64_t nl_link_standby_deadline_ms(const struct nl_link_core *core) {
    bool idle = core->standby.conn.state == NL_LINK_NONE && !is_standby_wanted(core);
    return idle ? UINT64_MAX : core->standby.due_ms;
}

// ---- takeover --------------------------------------------------------------

bool nl_link_standby_usable(const struct nl_link_core *core) {
    const struct nl_link_standby *s = &core->standby;
    bool overdue = s->pinged && core->now_ms >= s->conn.said_at_ms + NL_LINK_STANDBY_ANSWER_MS;
    if (s->conn.state != NL_LINK_UP || overdue ||
        !nl_link_servers_has(&core->servers, s->conn.address)) {
        return false;
    }
    if (core->main.wish) {
        return nl_link_servers_prefers(&core->servers, s->conn.address);
    }
    return core->main.state == NL_LINK_NONE || core->main.draining;
}

// Turns the standby into the connection `conn`. Its address is not marked as tried: if the takeover
// fails, a new connection to that address may succeed, for example with a newer token.
void nl_link_standby_take_over(struct nl_link_core *core, struct nl_link_conn *conn) {
    struct nl_link_standby *s = &core->standby;
    *conn = (struct nl_link_conn){.state = NL_LINK_CONNECTING,
                                  .call = s->conn.call,
                                  .address = s->conn.address,
                                  .was_standby = true};
    s->conn.address = NULL;
    clear_and_reschedule(core);
    nl_link_log_conn(core, NL_LOG_INFO, "switching to the standby connection", conn, NULL);
    nl_link_do(core, NL_LINK_TAKE_OVER, conn->call);
}
