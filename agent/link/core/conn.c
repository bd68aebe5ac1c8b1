// The streams: which server next and when, the steps until a stream is welcomed, time limits,
// leaving. Whether the node is still there: silence.c.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/link/core/internal.h"

// gRPC's numbers that mean something here; rpc.h has them all, but the core knows no drivers.
enum {
    CODE_INVALID_ARGUMENT = 3,
    CODE_PERMISSION_DENIED = 7,
    CODE_ABORTED = 10,
    CODE_UNIMPLEMENTED = 12,
    CODE_UNAUTHENTICATED = 16
};

enum { REPLACED_MAX = 3, STARTS_MS = 1000 };

struct nl_link_conn *nl_link_conn_find(struct nl_link_core *core, uint64_t call) {
    if (call == 0) {
        return NULL;
    }
    for (size_t i = 0; i < NL_LINK_RIVALS_MAX; i++) {
        if (core->rivals[i].call == call) {
            return &core->rivals[i];
        }
    }
    for (size_t i = 0; i < NL_LINK_TRIALS_MAX; i++) {
        if (core->trial.conns[i].call == call) {
            return &core->trial.conns[i];
        }
    }
    return core->main.call == call ? &core->main : core->spare.call == call ? &core->spare : NULL;
}

struct nl_link_conn *nl_link_conn_serving(struct nl_link_core *core) {
    bool serves = core->main.state == NL_LINK_UP || core->main.state == NL_LINK_STOCK;
    return serves ? &core->main : NULL;
}

static void clear_conn(struct nl_link_conn *conn) {
    free(conn->address);
    memset(conn, 0, sizeof *conn);
}

static void enter(struct nl_link_core *core, struct nl_link_conn *conn, enum nl_link_state state,
                  uint64_t limit_ms) {
    conn->state = state;
    conn->deadline_ms = limit_ms == 0 ? 0 : core->now_ms + limit_ms;
}

// ---- which server, and when ------------------------------------------------

// All servers of the round failed: the next round comes after a pause.
static void pause_round(struct nl_link_core *core) {
    bool slow = core->round_refused && !core->round_failed;
    uint64_t wait = slow ? nl_link_backoff_slow_ms(&core->backoff, core->random)
                         : nl_link_backoff_next_ms(&core->backoff, core->random);
    wait = nl_link_backoff_limit_ms(wait, nl_link_grace_pause_max_ms(core), core->random);
    core->retry_at_ms = core->now_ms + wait;
    core->round_refused = core->round_failed = false;
    core->trial.yields = false;
    nl_link_servers_new_round(&core->servers);
}

static bool may_be_behind_balancer(const struct nl_link_core *core) {
    return core->options.servers_only ||
           (core->main.address != NULL &&
            nl_link_servers_is_shared(&core->servers, core->main.address));
}

// Behind a balancer the address of a node that stops leads to another one soon. A round begins with
// the others, and a node that is still there refuses us.
const char *nl_link_conn_next_server(const struct nl_link_core *core) {
    bool leaves = core->main.draining && !core->main.any_node && !may_be_behind_balancer(core);
    const char *next = nl_link_servers_pick(&core->servers, leaves ? core->main.address : NULL);
    bool unwished =
        core->main.wish && next != NULL && !nl_link_servers_prefers(&core->servers, next);
    return unwished ? NULL : next;
}

// A third node would find that it has too many agents now, and send us on, for ever.
static void stay(struct nl_link_core *core) {
    nl_link_log_conn(core, NL_LOG_INFO,
                     "staying on this server: the server to move to did not accept the agent",
                     &core->main, NULL);
    core->main.wish = core->main.draining = false;
    core->round_refused = core->round_failed = false;
    nl_link_servers_reset(&core->servers);
    core->retry_at_ms = core->now_ms;  // if its labels have changed
}

static void no_server_left(struct nl_link_core *core) {
    if (core->main.wish) {
        stay(core);
    } else {
        pause_round(core);
    }
}

void nl_link_conn_schedule_retry(struct nl_link_core *core) {
    if (nl_link_standby_usable(core) || nl_link_conn_next_server(core) != NULL) {
        core->retry_at_ms = core->now_ms;
    } else {
        no_server_left(core);
    }
}

// The connection that should be tried now; NULL: none is wanted.
static struct nl_link_conn *wanted(struct nl_link_core *core) {
    if (core->stopping || core->boot_id == NULL || core->sup_gone) {
        return NULL;  // without a supervisor there is nothing to say in a Hello
    }
    if (core->main.state == NL_LINK_NONE) {
        return &core->main;
    }
    bool moves = (core->main.draining || core->main.renew) && !core->main.trial;
    return moves && core->spare.state == NL_LINK_NONE ? &core->spare : NULL;
}

static void connect_next(struct nl_link_core *core, struct nl_link_conn *conn) {
    if (nl_link_standby_usable(core)) {
        nl_link_standby_take_over(core, conn);
        return;
    }
    const char *address = nl_link_conn_next_server(core);
    if (address == NULL) {
        no_server_left(core);
        return;
    }
    char *copy = nl_link_strdup(core, address);
    if (copy == NULL) {
        return;
    }
    nl_link_servers_tried(&core->servers, address);
    conn->address = copy;
    conn->call = ++core->next_call;
    conn->outdated = false;
    conn->begun_ms = core->now_ms;
    nl_link_grace_connecting(core);
    enter(core, conn, NL_LINK_CONNECTING, nl_link_grace_connect_ms(core));
    nl_link_do_connect(core, conn);
    nl_link_race_begin(core);
}

// ---- ends ------------------------------------------------------------------

static bool is_serving(const struct nl_link_conn *conn) {
    return conn->state == NL_LINK_UP || conn->state == NL_LINK_STOCK;
}

// After a stream of `main` ended, by whom ever: what was being built beside it takes its place.
static void after_end(struct nl_link_core *core, struct nl_link_conn *conn) {
    bool was_trial = conn->trial;
    if (conn == &core->main) {
        nl_link_output_drop_all(core);
        nl_link_inputs_gone(core);
        if (is_serving(conn)) {
            nl_link_trial_again(core);
            nl_link_servers_dropped(&core->servers, conn->address);
            if (core->stable) {
                nl_link_servers_new_round(&core->servers);
            }
        }
        core->stable = false;
        clear_conn(conn);
        core->main = core->spare;
        memset(&core->spare, 0, sizeof core->spare);
        if (core->main.state != NL_LINK_NONE) {
            return;
        }
    } else {
        clear_conn(conn);
        if (conn == &core->spare) {
            nl_link_accept_deferred_acks(core);
        }
    }
    if (!was_trial && !nl_link_race_goes_on(core)) {
        nl_link_conn_schedule_retry(core);
    }
}

void nl_link_conn_drop(struct nl_link_core *core, struct nl_link_conn *conn, const char *why) {
    if (conn->trial) {
        nl_link_trial_failed(core, conn, why, false);
    } else if (is_serving(conn)) {
        nl_link_log_conn(core, NL_LOG_WARN, "disconnected", conn, why);
    } else {
        nl_link_log_failure(core, NL_LOG_WARN, "connection given up", conn, why);
    }
    nl_link_do(core, NL_LINK_CANCEL, conn->call);
    core->round_failed |= !conn->trial;
    after_end(core, conn);
}

void nl_link_conn_goodbye(struct nl_link_core *core, struct nl_link_conn *conn, const char *why) {
    if (conn->state == NL_LINK_UP) {
        Nodelink__V1__Goodbye goodbye = NODELINK__V1__GOODBYE__INIT;
        goodbye.reason = (char *)why;
        Nodelink__V1__TaskResponse response = NODELINK__V1__TASK_RESPONSE__INIT;
        response.agent_id = (char *)core->options.agent_id;
        response.epoch = conn->epoch;
        response.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_GOODBYE;
        response.goodbye = &goodbye;
        nl_link_do_send(core, conn, &response);
    }
    nl_link_do(core, is_serving(conn) ? NL_LINK_LEAVE : NL_LINK_CANCEL, conn->call);
    nl_link_log_conn(core, NL_LOG_INFO, "left the server", conn, why);
    clear_conn(conn);
}

static bool is_refusal(int code) {
    return code == CODE_UNAUTHENTICATED || code == CODE_PERMISSION_DENIED ||
           code == CODE_INVALID_ARGUMENT || code == CODE_UNIMPLEMENTED;
}

// A registration of ours that came late does that once. Two agents do it to each other for ever,
// and each time what the other one runs is lost.
static void count_replaced(struct nl_link_core *core, const struct nl_link_conn *conn, int code) {
    bool by_other = code == CODE_ABORTED && is_serving(conn) && core->spare.state == NL_LINK_NONE;
    core->replaced += by_other;
    if (by_other && core->replaced == REPLACED_MAX) {
        nl_link_log_conn(core, NL_LOG_ERROR,
                         "another agent seems to run under the same id: give each agent its own "
                         "id, token and state directory",
                         conn, core->options.agent_id);
    }
}

static void closed(struct nl_link_core *core, struct nl_link_conn *conn, int code,
                   const char *message) {
    if (conn->trial) {
        bool is_answer = is_refusal(code) || conn->extended;
        nl_link_trial_failed(core, conn, is_answer ? message : NULL, is_refusal(code));
        after_end(core, conn);
        return;
    }
    // The token in use is revoked, so only the new settings can still reach these addresses.
    core->trial.borrows |= code == CODE_UNAUTHENTICATED && core->trial.same_ca;
    char reason[NL_LINK_REASON_SIZE];
    snprintf(reason, sizeof reason, "%s (code %d)", message, code);
    core->round_refused |= is_refusal(code) && !conn->outdated && !conn->was_standby;
    core->round_failed |= !is_refusal(code);
    count_replaced(core, conn, code);
    if (is_refusal(code) || code == CODE_ABORTED) {
        nl_link_standby_reset(core);  // the problem is the agent's identity, not the node
    }
    if (code == CODE_UNAUTHENTICATED) {
        nl_link_log_failure(core, NL_LOG_ERROR,
                            "the server refused the agent's token; put a valid one into the token "
                            "file, it is read again at each attempt",
                            conn, reason);
    } else if (is_refusal(code)) {
        nl_link_log_failure(core, NL_LOG_ERROR, "the server refused the agent", conn, reason);
    } else if (is_serving(conn)) {
        nl_link_log_conn(core, NL_LOG_WARN, "disconnected", conn, reason);
    } else {
        nl_link_log_failure(core, NL_LOG_WARN, "connect failed", conn, reason);
    }
    after_end(core, conn);
}

// ---- steps of a stream -----------------------------------------------------

// A task that the supervisor is about to start can't be named yet, and may have been given up by
// the cluster: its next attempt would begin beside it. While another stream serves nothing is given
// up.
static bool awaits_starts(const struct nl_link_core *core, const struct nl_link_conn *conn) {
    const struct nl_link_task *task;
    if (conn != &core->main || core->now_ms >= conn->hello_by_ms) {
        return false;
    }
    TAILQ_FOREACH(task, &core->tasks.live, in_order) {
        if (task->phase == NL_LINK_STARTING && task->run_sent) {
            return true;
        }
    }
    return false;
}

static bool owes_hello(const struct nl_link_core *core, const struct nl_link_conn *conn) {
    return conn->state == NL_LINK_HELLO && !conn->said_hello && core->sup_attached;
}

static uint64_t welcome_ms(const struct nl_link_core *core, const struct nl_link_conn *conn) {
    return conn->trial ? core->trial.route.welcome_ms : core->options.welcome_ms;
}

static void send_hello(struct nl_link_core *core, struct nl_link_conn *conn) {
    if (owes_hello(core, conn) && !awaits_starts(core, conn)) {
        nl_link_report_hello(core, conn);
        conn->said_hello = true;
        conn->outage = core->outage;
        enter(core, conn, NL_LINK_HELLO, welcome_ms(core, conn));
        nl_link_silence_opening(core, conn);
    }
}

// `spare` has its stream: the old one is left only now (make before break).
static void promote(struct nl_link_core *core, struct nl_link_conn *conn) {
    if (conn != &core->spare) {
        return;
    }
    nl_link_output_drop_all(core);
    nl_link_inputs_gone(core);
    nl_link_conn_goodbye(core, &core->main, "moved to another server");
    core->main = core->spare;
    memset(&core->spare, 0, sizeof core->spare);
}

// The attempt has an answer, and becomes the stream that is being opened. Returns where it is now.
static struct nl_link_conn *win(struct nl_link_core *core, struct nl_link_conn *conn) {
    return conn->trial ? nl_link_trial_won(core, conn) : nl_link_race_won(core, conn);
}

static void accept_settings(struct nl_link_core *core, struct nl_link_conn *conn) {
    nl_link_do(core, NL_LINK_ADOPT, conn->call);
    if (conn->trial) {
        nl_link_trial_adopt(core, conn);
    } else if (conn == &core->main) {
        nl_link_trial_again(core);
    }
}

static void serve(struct nl_link_core *core, struct nl_link_conn *conn, enum nl_link_state state) {
    bool changed = false;
    if (state == NL_LINK_STOCK) {
        accept_settings(core, conn);
    }
    core->no_memory |= nl_link_servers_good(&core->servers, conn->address, &changed) != 0;
    if (changed) {
        nl_link_do(core, NL_LINK_SAVE_SERVERS, 0);
    }
    if (state == NL_LINK_STOCK) {
        core->grace.period_ms = 0;
    }
    conn->up_at_ms = core->now_ms;
    enter(core, conn, state, 0);
    promote(core, conn);
    core->stable = false;
    core->retry_at_ms = core->now_ms;
    nl_link_log_conn(core, NL_LOG_INFO, "connected", &core->main,
                     state == NL_LINK_STOCK ? "a server without the extensions" : NULL);
    nl_link_report_all(core);
}

static void headers(struct nl_link_core *core, struct nl_link_conn *conn,
                    const struct nl_link_event *event) {
    conn->extended = event->headers.extended;
    if (event->headers.restored) {
        nl_link_backoff_reset(&core->backoff);  // it grew during the outage of other nodes
    }
    if (conn->state == NL_LINK_STOCK && conn->extended) {
        nl_link_conn_drop(core, conn, "a slow server was mistaken for a stock server");
        return;
    }
    if (conn->state != NL_LINK_CONNECTING && conn->state != NL_LINK_HEADERS) {
        return;
    }
    if (!conn->extended) {
        // A refusal that comes late must not leave the agent with the refused settings.
        enter(core, conn, NL_LINK_PLAIN,
              conn->trial ? core->options.headers_ms : core->options.plain_ms);
        return;
    }
    if (conn->trial && nl_link_trial_is_enough(core, conn)) {
        return;
    }
    conn = win(core, conn);
    if (conn->begun_ms != 0) {
        core->grace.connected_in_ms = core->now_ms - conn->begun_ms + 1;
    }
    enter(core, conn, NL_LINK_HELLO, welcome_ms(core, conn));
    conn->hello_by_ms = core->now_ms + STARTS_MS;
    send_hello(core, conn);
}

// An agent that can't run anything, and can't say what became of what ran, is not connected: the
// cluster takes it for unreachable, which it knows how to deal with. It is told why.
void nl_link_conn_supervisor_gone(struct nl_link_core *core) {
    core->sup_gone = true;
    struct nl_link_conn *conns[] = {&core->spare, &core->main};
    nl_link_output_drop_all(core);
    core->inputs = false;
    nl_link_standby_reset(core);
    nl_link_race_end(core);
    nl_link_trial_cancel(core);
    for (size_t i = 0; i < 2; i++) {
        if (conns[i]->state != NL_LINK_NONE) {
            nl_link_conn_goodbye(core, conns[i], "the agent's supervisor does not answer");
        }
    }
}

void nl_link_conn_supervisor_ready(struct nl_link_core *core) {
    if (core->sup_gone) {
        core->sup_gone = false;
        core->retry_at_ms = core->now_ms;
        nl_link_servers_new_round(&core->servers);
    }
    send_hello(core, &core->main);
    send_hello(core, &core->spare);
}

// Where its own server is not among them, that one says so itself when it stops.
void nl_link_conn_learn(struct nl_link_core *core, char *const *servers, size_t n) {
    struct nl_link_strings list = {servers, n};
    bool changed = false;
    if (n > 0 && !core->options.servers_only) {
        core->no_memory |= nl_link_servers_set_learned(&core->servers, list, &changed) != 0;
    }
    if (changed) {
        nl_link_do(core, NL_LINK_SAVE_SERVERS, 0);
    }
}

void nl_link_conn_welcome(struct nl_link_core *core, struct nl_link_conn *conn,
                          const Nodelink__V1__Welcome *welcome) {
    if (conn->state != NL_LINK_HELLO || !conn->said_hello) {
        nl_link_log_bad(core, "unexpected Welcome message", NULL);
        return;
    }
    if (welcome->epoch <= core->epoch) {
        char why[96];
        snprintf(why, sizeof why, "its epoch %llu is not above the highest seen, %llu",
                 (unsigned long long)welcome->epoch, (unsigned long long)core->epoch);
        nl_link_conn_drop(core, conn, why);
        return;
    }
    conn->epoch = welcome->epoch;
    accept_settings(core, conn);
    nl_link_silence_welcome(conn, welcome);
    nl_link_grace_welcome(core, welcome);
    nl_link_conn_learn(core, welcome->servers, welcome->n_servers);
    nl_link_standby_welcome(core, welcome);
    // Acting on an epoch that a crash could make us forget would let an older owner back in.
    enter(core, conn, NL_LINK_SAVING, 0);
    nl_link_silence_opening(core, conn);
    core->epoch_pending = welcome->epoch;
    nl_link_do_save_epoch(core, welcome->epoch);
}

static void epoch_saved(struct nl_link_core *core, bool ok) {
    struct nl_link_conn *conn = core->main.state == NL_LINK_SAVING    ? &core->main
                                : core->spare.state == NL_LINK_SAVING ? &core->spare
                                                                      : NULL;
    if (conn == NULL) {
        return;
    }
    if (!ok) {
        nl_link_conn_drop(core, conn, "the epoch can't be written to the state directory");
        return;
    }
    core->epoch = core->epoch_pending;
    if (nl_link_silence_begin(core, conn)) {
        serve(core, conn, NL_LINK_UP);
    }
}

// With servers_only: those of the list that are known. The others may be out of reach.
static int prefer(struct nl_link_core *core, const Nodelink__V1__Drain *drain) {
    char *known[NL_LINK_SERVERS_MAX];
    struct nl_link_strings list = {drain->servers, drain->n_servers};
    if (nl_link_servers_is_shared(&core->servers, core->main.address)) {
        list.count = 0;  // the load balancer chooses the node
    } else if (core->options.servers_only) {
        list = (struct nl_link_strings){known, 0};
        for (size_t i = 0; i < drain->n_servers && list.count < NL_LINK_SERVERS_MAX; i++) {
            if (nl_link_servers_has(&core->servers, drain->servers[i])) {
                known[list.count++] = drain->servers[i];
            }
        }
    }
    return nl_link_servers_prefer(&core->servers, list);
}

void nl_link_conn_drain(struct nl_link_core *core, struct nl_link_conn *conn,
                        const Nodelink__V1__Drain *drain) {
    if (conn != &core->main) {
        nl_link_conn_drop(core, conn, drain->reason);
        return;
    }
    // Nodes that all send us away are paced like nodes that all refuse us. Meanwhile this one
    // serves.
    core->retry_at_ms = core->now_ms;
    if (!core->stable) {
        core->retry_at_ms += nl_link_backoff_next_ms(&core->backoff, core->random);
    }
    nl_link_servers_new_round(&core->servers);
    core->no_memory |= prefer(core, drain) != 0;
    if (!nl_link_servers_is_shared(&core->servers, conn->address)) {
        nl_link_servers_tried(&core->servers, conn->address);
    }
    nl_link_servers_dropped(&core->servers, conn->address);
    if (!conn->draining) {
        nl_link_log_conn(core, NL_LOG_INFO, "asked to move", conn, drain->reason);
    }
    conn->draining = true;
    conn->any_node = drain->n_servers == 0;
    conn->wish = false;
    const char *first = nl_link_conn_next_server(core);
    // One that is not in the list any more has to be left, whatever it wishes.
    conn->wish = first != NULL && nl_link_servers_prefers(&core->servers, first) &&
                 nl_link_servers_has(&core->servers, conn->address);
}

bool nl_link_conn_set_route(struct nl_link_core *core, const struct nl_link_route *route) {
    struct nl_link_core_options *o = &core->options;
    bool changed = false;
    if (route->servers_only) {
        nl_link_servers_set_learned(&core->servers, (struct nl_link_strings){0}, NULL);
    }
    core->no_memory |=
        nl_link_servers_set_configured(&core->servers, route->servers, &changed) != 0;
    o->servers_only = route->servers_only;
    o->connect_ms = route->connect_ms != 0 ? route->connect_ms : o->connect_ms;
    o->welcome_ms = route->welcome_ms != 0 ? route->welcome_ms : o->welcome_ms;
    return changed;
}

void nl_link_conn_servers_changed(struct nl_link_core *core) {
    struct nl_link_conn *conn = &core->main;
    if (conn->state != NL_LINK_NONE && !conn->trial &&
        !nl_link_servers_has(&core->servers, conn->address)) {
        nl_link_log_conn(core, NL_LOG_INFO, "its server is no longer in the list: moving", conn,
                         NULL);
        conn->draining = true;
        conn->wish = false;
    }
    nl_link_servers_new_round(&core->servers);
    core->retry_at_ms = core->now_ms;
}

// What kept it out may be mended: its token, a certificate. An attempt under way has the old ones.
void nl_link_conn_settings_read(struct nl_link_core *core) {
    nl_link_standby_reset(core);
    core->main.outdated = core->spare.outdated = true;
    for (int i = 0; i < NL_LINK_RIVALS_MAX; i++) {
        core->rivals[i].outdated = true;
    }
    core->round_refused = false;
    if (nl_link_conn_serving(core) == NULL) {
        nl_link_servers_new_round(&core->servers);
        core->retry_at_ms = core->now_ms;
    }
}

// Also of the stream that is about to take the other's place.
void nl_link_conn_hello_changed(struct nl_link_core *core) {
    core->main.renew = core->main.said_hello;
    core->spare.renew = core->spare.said_hello;
    if (core->main.renew || core->spare.renew) {
        nl_link_servers_new_round(&core->servers);
        core->retry_at_ms = core->now_ms;
    }
}

// ---- time ------------------------------------------------------------------

static void deadline(struct nl_link_core *core, struct nl_link_conn *conn) {
    switch (conn->state) {
        case NL_LINK_CONNECTING:
            // A stock server sends no headers before its first message: whether this one is
            // there at all only the driver can see.
            conn->deadline_ms = 0;
            nl_link_do(core, NL_LINK_PROBE, conn->call);
            break;
        case NL_LINK_HEADERS:
            if (core->epoch == 0) {
                serve(core, win(core, conn), NL_LINK_STOCK);
            } else {
                // Nodes of a cluster answer at once: this one hangs.
                nl_link_conn_drop(core, conn, "no answer to the call");
            }
            break;
        case NL_LINK_PLAIN:
            serve(core, win(core, conn), NL_LINK_STOCK);
            break;
        case NL_LINK_HELLO:
            nl_link_conn_drop(
                core, conn,
                conn->said_hello ? "no Welcome in time" : "the supervisor is not available");
            break;
        default:
            break;
    }
}

static void tick_conn(struct nl_link_core *core, struct nl_link_conn *conn) {
    if (conn->deadline_ms != 0 && conn->deadline_ms <= core->now_ms) {
        deadline(core, conn);
    } else if (conn->ping_at_ms > core->now_ms) {
        return;
    } else if (conn->state == NL_LINK_UP) {
        nl_link_silence_tick(core, conn);
    } else if (nl_link_silence_opens(conn)) {
        nl_link_silence_opening(core, conn);
    }
}

static uint64_t stable_at_ms(const struct nl_link_core *core) {
    bool counts = is_serving(&core->main) && !core->stable && !core->main.draining;
    return counts ? core->main.up_at_ms + core->options.stable_ms : UINT64_MAX;
}

void nl_link_conn_awake(struct nl_link_core *core) {
    // In this order: the first may take the other's place.
    struct nl_link_conn *conns[] = {&core->spare, &core->main};
    for (size_t i = 0; i < 2; i++) {
        bool late = conns[i]->deadline_ms != 0 && conns[i]->deadline_ms <= core->now_ms;
        if (late && conns[i]->state == NL_LINK_HELLO) {
            deadline(core, conns[i]);  // its Welcome may be there, and be as old
        } else {
            nl_link_silence_awake(core, conns[i]);
        }
    }
}

void nl_link_conn_tick(struct nl_link_core *core) {
    send_hello(core, &core->main);
    tick_conn(core, &core->main);
    tick_conn(core, &core->spare);
    for (size_t i = 0; i < NL_LINK_RIVALS_MAX; i++) {
        tick_conn(core, &core->rivals[i]);
    }
    for (size_t i = 0; i < NL_LINK_TRIALS_MAX; i++) {
        tick_conn(core, &core->trial.conns[i]);
    }
    nl_link_race_tick(core);
    if (stable_at_ms(core) <= core->now_ms) {
        core->stable = true;
        core->replaced = 0;
        core->round_refused = core->round_failed = false;
        nl_link_backoff_reset(&core->backoff);
        nl_link_servers_reset(&core->servers);
    }
    struct nl_link_conn *conn = wanted(core);
    if (conn != NULL && core->retry_at_ms <= core->now_ms) {
        connect_next(core, conn);
    }
}

uint64_t nl_link_conn_deadline_ms(const struct nl_link_core *core) {
    const struct nl_link_conn *conns[] = {&core->main, &core->spare};
    uint64_t at = stable_at_ms(core);
    for (size_t i = 0; i < 2; i++) {
        if (conns[i]->deadline_ms != 0) {
            at = min_u64(at, conns[i]->deadline_ms);
        }
        if (conns[i]->state == NL_LINK_UP || nl_link_silence_opens(conns[i])) {
            at = min_u64(at, conns[i]->ping_at_ms);
        }
    }
    if (owes_hello(core, &core->main)) {
        at = min_u64(at, core->main.hello_by_ms);
    }
    for (size_t i = 0; i < NL_LINK_RIVALS_MAX; i++) {
        if (core->rivals[i].deadline_ms != 0) {
            at = min_u64(at, core->rivals[i].deadline_ms);
        }
    }
    if (core->look_at_ms != 0) {
        at = min_u64(at, core->look_at_ms);
    }
    return wanted((struct nl_link_core *)core) == NULL ? at : min_u64(at, core->retry_at_ms);
}

// ---- events ----------------------------------------------------------------

void nl_link_conn_event(struct nl_link_core *core, const struct nl_link_event *event) {
    if (event->type == NL_LINK_EPOCH_SAVED) {
        epoch_saved(core, event->ok);
        return;
    }
    if (event->call != 0 && event->call == core->standby.conn.call) {
        nl_link_standby_event(core, event);
        return;
    }
    struct nl_link_conn *conn = nl_link_conn_find(core, event->call);
    if (conn == NULL) {
        return;  // of a call that was given up
    }
    switch (event->type) {
        case NL_LINK_CALL_UP:
            // PLAIN: the headers belonged to a proxy's rejection, and the call has started again.
            if (conn->state == NL_LINK_CONNECTING || conn->state == NL_LINK_PLAIN) {
                enter(core, conn, NL_LINK_HEADERS, core->options.headers_ms);
            }
            break;
        case NL_LINK_CALL_LATE:
            nl_link_race_late(core, conn);
            break;
        case NL_LINK_CALL_HEADERS:
            headers(core, conn, event);
            break;
        case NL_LINK_CALL_MESSAGE:
            nl_link_silence_heard(core, conn);
            if (conn->state == NL_LINK_UP) {
                nl_link_grace_heard(core);
            }
            if (conn->state == NL_LINK_PLAIN) {
                conn = win(core, conn);
                serve(core, conn, NL_LINK_STOCK);
            }
            nl_link_request(core, conn, event->request);
            break;
        case NL_LINK_CALL_CLOSED:
            closed(core, conn, event->closed.code, event->closed.message);
            break;
        default:
            break;
    }
}
