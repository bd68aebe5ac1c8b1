#include "tools/bench/sim_link.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>

#include "common/base/err.h"
#include "common/link/timing.h"
#include "common/proto/heartbeats.h"

// The defaults of the agent's settings.
enum { CONNECT_MS = 3000, BACKOFF_MS = 1000, BACKOFF_PERCENT = 150, BACKOFF_MS_MAX = 60000 };

static const char SILENT[] = "the node did not answer in time";

// ---- connections -----------------------------------------------------------

static bool has_standby(const struct nl_sim_link *link) {
    return link->standby.conn != NULL && link->standby.conn->state == NL_SIM_STANDBY;
}

int nl_sim_link_send(struct nl_sim_conn *conn, Nodelink__V1__TaskResponse *response) {
    struct nl_sim_link *link = conn->link;
    response->agent_id = link->servers.agent_id;
    response->epoch = conn == link->main ? link->epoch : 0;
    conn->sent = true;
    conn->said_at_ms = link->now_ms;
    return link->driver->send(conn, response);
}

void nl_sim_link_ping(struct nl_sim_conn *conn, uint64_t nonce) {
    Nodelink__V1__Ping ping = NODELINK__V1__PING__INIT;
    Nodelink__V1__TaskResponse response = NODELINK__V1__TASK_RESPONSE__INIT;
    ping.nonce = nonce;
    ping.has_standby = conn->told_standby = has_standby(conn->link);
    response.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_PING;
    response.ping = &ping;
    nl_sim_link_send(conn, &response);
}

static struct nl_sim_conn *new_conn(struct nl_sim_link *link, enum nl_sim_state state,
                                    const char *address, uint64_t timeout_ms) {
    struct nl_sim_conn *conn = link->conns;
    while (conn->state != NL_SIM_FREE) {
        conn++;
        assert(conn < link->conns + NL_SIM_CONNS_MAX);
    }
    *conn = (struct nl_sim_conn){.link = link,
                                 .state = state,
                                 .address = address,
                                 .begun_ms = link->now_ms,
                                 .due_ms = link->now_ms + timeout_ms};
    return conn;
}

static void connect_conn(struct nl_sim_conn *conn) {
    const char *why = conn->link->driver->connect(conn);
    if (why != NULL) {
        nl_sim_link_ended(conn, NL_RPC_UNAVAILABLE, why);
    }
}

static void close_conn(struct nl_sim_conn *conn, const char *why) {
    struct nl_sim_link *link = conn->link;
    link->driver->close(conn, why);
    conn->state = NL_SIM_FREE;
    if (conn == link->main) {
        link->main = NULL;
        link->session = (struct nl_sim_session){0};
    } else if (conn == link->opening) {
        link->opening = NULL;
    } else if (conn == link->standby.conn) {
        link->standby.conn = NULL;
    }
}

static void say_goodbye(struct nl_sim_link *link, const char *reason) {
    Nodelink__V1__Goodbye goodbye = NODELINK__V1__GOODBYE__INIT;
    Nodelink__V1__TaskResponse response = NODELINK__V1__TASK_RESPONSE__INIT;
    goodbye.reason = (char *)reason;
    response.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_GOODBYE;
    response.goodbye = &goodbye;
    nl_sim_link_send(link->main, &response);
    close_conn(link->main, NULL);
}

static bool is_attempt(const struct nl_sim_conn *conn) {
    return conn->state == NL_SIM_CONNECTING || conn->state == NL_SIM_HEADERS ||
           conn->state == NL_SIM_HELLO;
}

// Returns the number of attempts other than the newest, and sets *ret_oldest.
static size_t count_rivals(struct nl_sim_link *link, struct nl_sim_conn **ret_oldest) {
    size_t count = 0;
    for (struct nl_sim_conn *c = link->conns; c < link->conns + NL_SIM_CONNS_MAX; c++) {
        if (is_attempt(c) && c != link->opening &&
            (count++ == 0 || c->begun_ms < (*ret_oldest)->begun_ms)) {
            *ret_oldest = c;
        }
    }
    return count;
}

static void close_attempts_except(struct nl_sim_link *link, const struct nl_sim_conn *kept) {
    for (struct nl_sim_conn *c = link->conns; c < link->conns + NL_SIM_CONNS_MAX; c++) {
        if (is_attempt(c) && c != kept) {
            close_conn(c, NULL);
        }
    }
    link->look_at_ms = 0;
}

// ---- the deadline of unacknowledged tasks ----------------------------------

static bool has_tasks_at_risk(const struct nl_sim_link *link) {
    return link->main == NULL && link->tasks > 0;
}

static bool is_grace_over(const struct nl_sim_link *link) {
    return link->now_ms >= link->heard_at_ms + link->grace_ms + NL_LINK_GRACE_AFTER_MS;
}

static uint64_t time_until_urgent(const struct nl_sim_link *link) {
    uint64_t from_ms = link->now_ms + NL_LINK_GRACE_BEFORE_MS;
    return MAX(link->heard_at_ms + link->grace_ms, from_ms) - from_ms;
}

static uint64_t pause_max_ms(const struct nl_sim_link *link) {
    if (!has_tasks_at_risk(link)) {
        return UINT64_MAX;
    }
    uint64_t limit_ms = link->grace_ms / 2;
    if (!is_grace_over(link)) {
        limit_ms = MIN(limit_ms, time_until_urgent(link));
    }
    return MAX(limit_ms, NL_LINK_GRACE_PAUSE_MS);
}

static bool is_urgent(const struct nl_sim_link *link) {
    return has_tasks_at_risk(link) && !is_grace_over(link) && time_until_urgent(link) == 0;
}

// ---- the standby connection ------------------------------------------------

static void plan_standby(struct nl_sim_link *link) {
    struct nl_sim_standby *s = &link->standby;
    size_t round = MAX(link->servers.count, NL_LINK_STANDBY_ROUND_MIN);
    uint64_t wait_ms = NL_LINK_STANDBY_NEXT_ADDRESS_MS;
    if (s->failures % round == 0 || s->node_full) {
        wait_ms = s->within_ms << MIN(s->failures / round, NL_LINK_STANDBY_DOUBLINGS_MAX);
        wait_ms = MIN(wait_ms, NL_LINK_STANDBY_WAIT_MS_MAX);
    }
    s->pinged = s->checked = s->node_full = false;
    s->open_at_ms = link->now_ms + wait_ms - link->random % (wait_ms / 2 + 1);
}

static void reset_standby(struct nl_sim_link *link) {
    if (link->standby.conn != NULL) {
        close_conn(link->standby.conn, NULL);
    }
    link->standby.failures = 0;
    plan_standby(link);
}

static void end_standby(struct nl_sim_link *link, const char *why) {
    link->standby.failures = has_standby(link) ? 0 : link->standby.failures + 1;
    close_conn(link->standby.conn, why);
    plan_standby(link);
}

static void on_standby_offer(struct nl_sim_link *link, uint64_t within_ms) {
    link->standby.within_ms = link->wants_standby ? MIN(within_ms, NL_LINK_STANDBY_WAIT_MS_MAX) : 0;
    if (within_ms == 0 || !has_standby(link) || strcmp(link->standby.node, link->owner) == 0) {
        reset_standby(link);
    }
}

static void on_standby_headers(struct nl_sim_link *link, const char *node) {
    struct nl_sim_standby *s = &link->standby;
    if (node == NULL || strcmp(node, link->owner) == 0) {
        end_standby(link, "the address does not lead to another node that accepts standbys");
        return;
    }
    snprintf(s->node, sizeof s->node, "%s", node);
    s->conn->state = NL_SIM_STANDBY;
    s->conn->due_ms = link->now_ms + NL_LINK_STANDBY_PING_MS;
}

static uint64_t standby_deadline_ms(const struct nl_sim_link *link) {
    if (link->standby.conn != NULL) {
        return link->standby.conn->due_ms;
    }
    bool wanted = link->standby.within_ms != 0 && link->main != NULL && !link->session.draining;
    return wanted ? link->standby.open_at_ms : UINT64_MAX;
}

static void open_standby(struct nl_sim_link *link) {
    struct nl_sim_standby *s = &link->standby;
    const char *address =
        nl_link_servers_pick_standby(&link->servers, link->main->address, s->failures);
    s->open_at_ms = link->now_ms + NL_LINK_STANDBY_CONNECT_MS;
    if (address != NULL) {
        s->conn = new_conn(link, NL_SIM_PREPARING, address, NL_LINK_STANDBY_CONNECT_MS);
        connect_conn(s->conn);
    }
}

static void tick_standby(struct nl_sim_link *link) {
    struct nl_sim_standby *s = &link->standby;
    bool due = standby_deadline_ms(link) <= link->now_ms, silent = link->session.missed > 0;
    if (due && s->conn == NULL) {
        open_standby(link);
    } else if (due && (!has_standby(link) || s->pinged)) {
        end_standby(link, SILENT);
    } else if (has_standby(link)) {
        if (!s->pinged && (due || (silent && !s->checked))) {
            s->pinged = true;
            s->nonce = link->random;
            s->conn->due_ms = link->now_ms + NL_LINK_STANDBY_PING_MS;
            nl_sim_link_ping(s->conn, s->nonce);
        }
        s->checked = silent;
    }
}

static bool is_standby_usable(const struct nl_sim_link *link) {
    const struct nl_sim_standby *s = &link->standby;
    if (!has_standby(link) ||
        (s->pinged && link->now_ms >= s->conn->said_at_ms + NL_LINK_STANDBY_ANSWER_MS)) {
        return false;
    }
    return !link->session.wish || nl_link_servers_prefers(&link->servers, s->conn->address);
}

// ---- which node, and when --------------------------------------------------

static const char *next_server(const struct nl_sim_link *link) {
    bool leaves = link->session.draining && !link->session.any_node;
    const char *next = nl_link_servers_pick(&link->servers, leaves ? link->main->address : NULL);
    if (next != NULL && link->session.wish && !nl_link_servers_prefers(&link->servers, next)) {
        return NULL;
    }
    return next;
}

static bool wants_another_attempt(const struct nl_sim_link *link) {
    return next_server(link) != NULL || is_urgent(link);
}

static void end_round(struct nl_sim_link *link) {
    link->retry_at_ms = link->now_ms;
    if (link->session.wish) {
        link->session.wish = link->session.draining = false;
        nl_link_servers_reset(&link->servers);
    } else {
        uint64_t wait_ms = link->round_refused && !link->round_failed
                               ? nl_link_backoff_slow_ms(&link->backoff, link->random)
                               : nl_link_backoff_next_ms(&link->backoff, link->random);
        link->retry_at_ms += nl_link_backoff_limit_ms(wait_ms, pause_max_ms(link), link->random);
        nl_link_servers_new_round(&link->servers);
    }
    link->round_refused = link->round_failed = link->round_reserved = false;
}

static void plan_retry(struct nl_sim_link *link) {
    if (is_standby_usable(link) || next_server(link) != NULL) {
        link->retry_at_ms = link->now_ms;
    } else {
        end_round(link);
    }
}

static void greet(struct nl_sim_conn *conn) {
    struct nl_sim_link *link = conn->link;
    close_attempts_except(link, conn);
    link->opening = conn;
    conn->state = NL_SIM_HELLO;
    conn->due_ms = link->now_ms + NL_LINK_WELCOME_MS;
    link->driver->hello(conn);
}

static void connect_next(struct nl_sim_link *link) {
    if (is_standby_usable(link)) {
        struct nl_sim_conn *conn = link->standby.conn;
        link->standby.conn = NULL;
        plan_standby(link);
        conn->was_standby = true;
        conn->told_standby = false;
        conn->begun_ms = link->now_ms;
        greet(conn);
        return;
    }
    const char *address = next_server(link);
    if (address == NULL) {
        end_round(link);
        return;
    }
    if (!link->round_reserved) {
        link->round_reserved = true;
        link->retry_at_ms = link->driver->reserve_round(link);
    }
    if (link->retry_at_ms <= link->now_ms) {
        nl_link_servers_tried(&link->servers, address);
        link->look_at_ms = link->now_ms + NL_LINK_LATE_MS;
        link->opening = new_conn(link, NL_SIM_CONNECTING, address, CONNECT_MS);
        connect_conn(link->opening);
    }
}

static void end_conn(struct nl_sim_conn *conn, const char *why) {
    struct nl_sim_link *link = conn->link;
    struct nl_sim_conn *rival = NULL;
    bool was_main = conn == link->main;
    if (was_main) {
        nl_link_servers_dropped(&link->servers, conn->address);
    }
    if (was_main && link->session.stable) {
        nl_link_servers_new_round(&link->servers);
    }
    close_conn(conn, why);
    if (link->opening != NULL) {
        link->look_at_ms = was_main ? link->look_at_ms : link->now_ms + NL_LINK_LATE_MS;
    } else if (count_rivals(link, &rival) > 0 && !wants_another_attempt(link)) {
        link->opening = rival;
    } else {
        plan_retry(link);
    }
}

static void drop(struct nl_sim_conn *conn, const char *why) {
    conn->link->round_failed = true;
    end_conn(conn, why);
}

// Whether the newest attempt has no transport yet, and may become a rival of the next one.
static bool is_late(struct nl_sim_link *link) {
    struct nl_sim_conn *rival = NULL, *conn = link->opening;
    return conn != NULL && conn->state == NL_SIM_CONNECTING && wants_another_attempt(link) &&
           count_rivals(link, &rival) < NL_SIM_RIVALS_MAX && !link->driver->is_connected(conn) &&
           !link->driver->is_patient(link);
}

static void on_attempt_due(struct nl_sim_conn *conn) {
    struct nl_sim_link *link = conn->link;
    if (conn->state == NL_SIM_CONNECTING && link->driver->is_connected(conn)) {
        conn->state = NL_SIM_HEADERS;
        conn->due_ms = link->now_ms + NL_LINK_HEADERS_MS;
    } else if (conn->state != NL_SIM_HELLO && link->driver->is_patient(link)) {
        conn->due_ms = link->now_ms + CONNECT_MS;
    } else {
        drop(conn, SILENT);
    }
}

// ---- whether the node still answers ----------------------------------------

static uint64_t ping_step_ms(const struct nl_sim_link *link) {
    return (uint64_t)NL_LINK_STEP_MS << MIN(link->silences, NL_LINK_SILENCES_MAX);
}

static void expect_heartbeat(struct nl_sim_link *link) {
    struct nl_sim_session *s = &link->session;
    s->missed = 0;
    link->main->due_ms =
        link->now_ms + MAX(s->beat_ms, s->slow_ms) + NL_LINK_LATE_STEPS * ping_step_ms(link);
}

static void on_heard(struct nl_sim_link *link) {
    struct nl_sim_session *s = &link->session;
    s->heard = true;
    s->asked_at_ms = 0;
    link->heard_at_ms = link->now_ms;
    if (link->now_ms >= s->up_at_ms + NL_LINK_STABLE_MS) {
        link->silences = 0;
    }
    if (s->beat_ms != 0) {
        expect_heartbeat(link);
    }
}

static void on_heartbeat(struct nl_sim_link *link) {
    Nodelink__V1__TaskResponse nothing = NODELINK__V1__TASK_RESPONSE__INIT;
    struct nl_sim_conn *conn = link->main;
    struct nl_sim_session *s = &link->session;
    s->beats = conn->sent ? 1 : s->beats + 1;
    conn->sent =
        s->beats >= (s->slow_ms != 0 ? NL_SLOW_BEATS_PER_ANSWER : NL_LINK_BEATS_PER_ANSWER);
    if (conn->sent && conn->told_standby != has_standby(link)) {
        nl_sim_link_ping(conn, link->random);
    } else if (conn->sent) {
        link->driver->send(conn, &nothing);
    }
}

static void update_heartbeat_interval(struct nl_sim_link *link,
                                      const Nodelink__V1__TaskRequest *request) {
    struct nl_sim_session *s = &link->session;
    if (nl_request_is_work(request)) {
        s->slow_before_ms = s->slow_ms;
        s->slow_ms = 0;
    } else if (request->control_case == NODELINK__V1__TASK_REQUEST__CONTROL_PONG &&
               request->pong->beat_ms != 0 && s->beat_ms != 0) {
        uint64_t interval_ms = MIN(request->pong->beat_ms, NL_SLOW_BEAT_MS_MAX);
        s->slow_ms = interval_ms > s->beat_ms ? interval_ms : 0;
        s->slow_before_ms = 0;
    }
}

uint64_t nl_sim_link_resume_slow(struct nl_sim_link *link) {
    struct nl_sim_session *s = &link->session;
    if (s->slow_before_ms == 0 || s->missed != 0 || link->tasks != 1) {
        return 0;
    }
    s->slow_ms = s->slow_before_ms;
    s->slow_before_ms = 0;
    expect_heartbeat(link);
    return s->slow_ms;
}

// Without a standby, nobody would tell the agent that its node has failed.
static void check_slow_heartbeats(struct nl_sim_link *link) {
    if (link->session.slow_ms == 0 || !link->main->told_standby || has_standby(link)) {
        return;
    }
    link->session.slow_ms = 0;
    if (link->session.missed == 0) {
        expect_heartbeat(link);
    }
    nl_sim_link_ping(link->main, link->random);
}

static void ask_node(struct nl_sim_link *link) {
    if (link->session.asked_at_ms == 0) {
        link->session.asked_at_ms = link->now_ms;
    }
    nl_sim_link_ping(link->main, link->random);
}

static void on_late_heartbeat(struct nl_sim_link *link) {
    if (link->session.missed == NL_LINK_ASKED_MAX) {
        link->silences++;
        drop(link->main, SILENT);
        return;
    }
    link->session.missed++;
    link->main->due_ms = link->now_ms + ping_step_ms(link);
    ask_node(link);
}

// For a node that sends no heartbeats.
static void on_ping_interval(struct nl_sim_link *link) {
    struct nl_sim_session *s = &link->session;
    s->missed = s->heard ? 0 : s->missed + 1;
    if (s->missed >= NL_LINK_MISSED_PINGS_MAX) {
        drop(link->main, SILENT);
        return;
    }
    if (!s->heard || !link->main->sent) {
        ask_node(link);
    }
    s->heard = link->main->sent = false;
    link->main->due_ms = link->now_ms + s->ping_ms;
}

static void on_standby_pong(struct nl_sim_link *link, const Nodelink__V1__Pong *pong) {
    struct nl_sim_session *s = &link->session;
    if (pong->nonce == link->standby.nonce && link->standby.pinged) {
        link->standby.pinged = false;
        if (pong->ping_interval_ms != 0) {
            link->standby.conn->due_ms =
                link->now_ms + MIN(pong->ping_interval_ms, NL_LINK_STANDBY_PING_MS_MAX);
        }
    }
    for (size_t i = 0; i < pong->n_gone && has_standby(link); i++) {
        if (strcmp(pong->gone[i], link->owner) == 0 && s->beat_ms != 0 &&
            s->missed != NL_LINK_ASKED_MAX) {
            s->missed = NL_LINK_ASKED_MAX - 1;
            on_late_heartbeat(link);
        }
    }
}

// ---- events ----------------------------------------------------------------

static void on_welcome(struct nl_sim_conn *conn, const Nodelink__V1__Welcome *welcome) {
    struct nl_sim_link *link = conn->link;
    bool changed = false;
    if (welcome->epoch <= link->epoch) {
        drop(conn, "the node's epoch is outdated");
        return;
    }
    snprintf(link->owner, sizeof link->owner, "%s", welcome->node);
    on_standby_offer(link, welcome->standby_within_ms);
    if (link->main != NULL) {
        check_slow_heartbeats(link);
        say_goodbye(link, "moved to another server");
    }
    if (welcome->disconnect_grace_ms != 0) {
        link->grace_ms = MIN(welcome->disconnect_grace_ms, UINT32_MAX);
    }
    uint64_t ping_ms = welcome->ping_interval_ms;
    ping_ms = ping_ms != 0 ? ping_ms : NL_LINK_PING_MS_DEFAULT;
    link->session = (struct nl_sim_session){.up_at_ms = link->now_ms,
                                            .ping_ms = MAX(ping_ms, NL_LINK_PING_MS_MIN),
                                            .beat_ms = welcome->beat_ms};
    link->epoch = welcome->epoch;
    link->main = conn;
    link->opening = NULL;
    link->round_reserved = false;
    conn->state = NL_SIM_UP;
    conn->due_ms = link->now_ms + link->session.ping_ms;
    (void)nl_link_servers_good(&link->servers, conn->address, &changed);  // only a preference
    on_heard(link);
    link->driver->up(conn);
}

static void on_drain(struct nl_sim_link *link, const Nodelink__V1__Drain *drain) {
    struct nl_sim_session *s = &link->session;
    char *known[NL_LINK_SERVERS_MAX];
    struct nl_link_strings preferred = {known, 0};
    for (size_t i = 0; i < drain->n_servers && preferred.count < NL_LINK_SERVERS_MAX; i++) {
        if (nl_link_servers_has(&link->servers, drain->servers[i])) {
            known[preferred.count++] = drain->servers[i];
        }
    }
    link->retry_at_ms = link->now_ms;
    if (!s->stable) {
        link->retry_at_ms += nl_link_backoff_next_ms(&link->backoff, link->random);
    }
    nl_link_servers_new_round(&link->servers);
    (void)nl_link_servers_prefer(&link->servers, preferred);  // allocates only for new addresses
    nl_link_servers_tried(&link->servers, link->main->address);
    nl_link_servers_dropped(&link->servers, link->main->address);
    s->draining = true;
    s->any_node = drain->n_servers == 0;
    s->wish = false;
    const char *first = next_server(link);
    s->wish = first != NULL && nl_link_servers_prefers(&link->servers, first);
}

static void say_pong(struct nl_sim_conn *conn, uint64_t nonce) {
    Nodelink__V1__Pong pong = NODELINK__V1__PONG__INIT;
    Nodelink__V1__TaskResponse response = NODELINK__V1__TASK_RESPONSE__INIT;
    pong.nonce = nonce;
    response.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_PONG;
    response.pong = &pong;
    nl_sim_link_send(conn, &response);
}

static void on_main_message(struct nl_sim_link *link, const Nodelink__V1__TaskRequest *request) {
    update_heartbeat_interval(link, request);
    on_heard(link);
    switch (request->control_case) {
        case NODELINK__V1__TASK_REQUEST__CONTROL_PING:
            say_pong(link->main, request->ping->nonce);
            return;
        case NODELINK__V1__TASK_REQUEST__CONTROL_PONG:
            if (request->pong->n_servers > 0) {
                on_standby_offer(link, request->pong->standby_within_ms);
            }
            return;
        case NODELINK__V1__TASK_REQUEST__CONTROL_DRAIN:
            on_drain(link, request->drain);
            return;
        case NODELINK__V1__TASK_REQUEST__CONTROL__NOT_SET:
            if (request->task_id[0] == '\0' && link->session.beat_ms != 0) {
                on_heartbeat(link);
            }
            return;
        default:
            return;
    }
}

bool nl_sim_link_message(struct nl_sim_conn *conn, const Nodelink__V1__TaskRequest *request) {
    struct nl_sim_link *link = conn->link;
    Nodelink__V1__TaskRequest__ControlCase kind = request->control_case;
    if (conn == link->main) {
        on_main_message(link, request);
        return true;
    }
    if (conn->state == NL_SIM_STANDBY && kind == NODELINK__V1__TASK_REQUEST__CONTROL_PONG) {
        on_standby_pong(link, request->pong);
    } else if (conn->state == NL_SIM_HELLO && kind == NODELINK__V1__TASK_REQUEST__CONTROL_WELCOME) {
        on_welcome(conn, request->welcome);
    } else if (conn->state == NL_SIM_HELLO && kind == NODELINK__V1__TASK_REQUEST__CONTROL_DRAIN) {
        drop(conn, request->drain->reason);
    }
    return false;
}

void nl_sim_link_headers(struct nl_sim_conn *conn, const char *standby_node) {
    if (conn->state == NL_SIM_PREPARING) {
        on_standby_headers(conn->link, standby_node);
    } else if (conn->state == NL_SIM_CONNECTING || conn->state == NL_SIM_HEADERS) {
        greet(conn);
    }
}

void nl_sim_link_ended(struct nl_sim_conn *conn, enum nl_rpc_code code, const char *why) {
    struct nl_sim_link *link = conn->link;
    if (conn == link->standby.conn) {
        link->standby.node_full = code == NL_RPC_RESOURCE_EXHAUSTED;
        end_standby(link, why);
        return;
    }
    bool refusal = code == NL_RPC_UNAUTHENTICATED || code == NL_RPC_PERMISSION_DENIED ||
                   code == NL_RPC_INVALID_ARGUMENT || code == NL_RPC_UNIMPLEMENTED;
    link->round_refused |= refusal && !conn->was_standby;
    link->round_failed |= !refusal;
    if (refusal || code == NL_RPC_ABORTED) {
        reset_standby(link);
    }
    end_conn(conn, why);
}

void nl_sim_link_start(struct nl_sim_link *link) {
    link->retry_at_ms = link->now_ms;
    link->round_reserved = true;
}

void nl_sim_link_stop(struct nl_sim_link *link, const char *reason) {
    close_attempts_except(link, NULL);
    reset_standby(link);
    if (link->main != NULL) {
        say_goodbye(link, reason);
    }
    link->retry_at_ms = UINT64_MAX;
}

void nl_sim_link_hurry_standby(struct nl_sim_link *link) {
    link->standby.open_at_ms = link->now_ms;
}

// ---- steps -----------------------------------------------------------------

void nl_sim_link_begin(struct nl_sim_link *link, uint64_t now_ms, uint64_t random) {
    link->now_ms = now_ms;
    link->random = random;
}

static uint64_t stable_at_ms(const struct nl_sim_link *link) {
    bool counts = link->main != NULL && !link->session.stable && !link->session.draining;
    return counts ? link->session.up_at_ms + NL_LINK_STABLE_MS : UINT64_MAX;
}

static uint64_t connect_at_ms(const struct nl_sim_link *link) {
    bool wanted = link->opening == NULL && (link->main == NULL || link->session.draining);
    return wanted ? link->retry_at_ms : UINT64_MAX;
}

static void tick_conn(struct nl_sim_conn *conn) {
    struct nl_sim_link *link = conn->link;
    if (is_attempt(conn)) {
        on_attempt_due(conn);
    } else if (conn == link->main && link->session.beat_ms != 0) {
        on_late_heartbeat(link);
    } else if (conn == link->main) {
        on_ping_interval(link);
    }
}

static void tick_conns(struct nl_sim_link *link) {
    const struct nl_sim_conn *late = NULL;
    if (link->look_at_ms != 0 && link->look_at_ms <= link->now_ms) {
        link->look_at_ms = 0;
        late = is_late(link) ? link->opening : NULL;
    }
    for (struct nl_sim_conn *c = link->conns; c < link->conns + NL_SIM_CONNS_MAX; c++) {
        if (c->state != NL_SIM_FREE && c->due_ms <= link->now_ms) {
            tick_conn(c);
        }
    }
    if (late != NULL && late == link->opening && is_late(link)) {
        link->opening = NULL;
        plan_retry(link);
    }
}

uint64_t nl_sim_link_end(struct nl_sim_link *link) {
    tick_conns(link);
    if (stable_at_ms(link) <= link->now_ms) {
        link->session.stable = true;
        link->round_refused = link->round_failed = false;
        nl_link_backoff_reset(&link->backoff);
        nl_link_servers_reset(&link->servers);
    }
    if (connect_at_ms(link) <= link->now_ms) {
        connect_next(link);
    }
    tick_standby(link);
    check_slow_heartbeats(link);
    uint64_t at_ms = MIN(stable_at_ms(link), connect_at_ms(link));
    at_ms = MIN(at_ms, standby_deadline_ms(link));
    for (struct nl_sim_conn *c = link->conns; c < link->conns + NL_SIM_CONNS_MAX; c++) {
        if (c->state != NL_SIM_FREE) {
            at_ms = MIN(at_ms, c->due_ms);
        }
    }
    return link->look_at_ms != 0 ? MIN(at_ms, link->look_at_ms) : at_ms;
}

int nl_sim_link_init(struct nl_sim_link *link, const struct nl_sim_driver *driver, const char *id,
                     struct nl_link_strings addresses, const char *first) {
    bool changed = false;
    *link = (struct nl_sim_link){
        .driver = driver,
        .retry_at_ms = UINT64_MAX,
        .grace_ms = NL_LINK_GRACE_MS_DEFAULT,
        .backoff = {
            .start_ms = BACKOFF_MS, .cap_ms = BACKOFF_MS_MAX, .factor_percent = BACKOFF_PERCENT}};
    if (nl_link_servers_init(&link->servers, id) != NL_OK ||
        nl_link_servers_set_learned(&link->servers, addresses, NULL) != NL_OK) {
        return NL_ENOMEM;
    }
    return first != NULL ? nl_link_servers_good(&link->servers, first, &changed) : NL_OK;
}

void nl_sim_link_close(struct nl_sim_link *link) {
    nl_link_servers_close(&link->servers);
}
