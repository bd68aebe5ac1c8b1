// Connects the simulated agents: it performs what their links (sim_link.h) decide, and counts it.
#include "tools/bench/fleet.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/proto/names.h"
#include "common/tls/seal.h"
#include "tools/bench/fleet_internal.h"

enum {
    STARTER_MS = 5,
    CONNECTS_PER_S = 2000,
    OPENING_MAX = 128,  // first connections at a time
    // Real agents have a processor each. Here, thousands of new attempts at once would delay the
    // running handshakes beyond their deadlines.
    ROUNDS_PER_S = 1200,
    PINGING_MAX = 16,  // agents that measure the round trip, unless all are asked to
    GRID_MS = 16,      // distant timers expire together, which saves wakeups
    STALLED_US = 3000000,
    ALL_UP_MS_MIN = 30000,
    GONE_MS = 5000,
    QUIET_US = 200000,
};

const char *nl_fleet_id(const struct nl_fleet *fleet, size_t index) {
    return fleet->agents[index].id;
}

struct nl_fleet_stats *nl_fleet_stats(struct nl_fleet *fleet) {
    return &fleet->stats;
}

size_t nl_fleet_index(const struct nl_fleet_agent *agent) {
    return (size_t)(agent - agent->fleet->agents);
}

uint64_t nl_fleet_lost_us(const struct nl_fleet_agent *agent) {
    return agent->lost_us;
}

// ---- steps of an agent -----------------------------------------------------

static void on_agent_timer(uv_timer_t *timer);

static void begin_step(struct nl_fleet_agent *agent) {
    nl_sim_link_begin(&agent->link, nl_clock_mono_ms(),
                      (uint64_t)random() << 32 ^ (uint64_t)random());
}

// Each message postpones the link's deadline. The timer then expires too early once, which is
// cheaper than restarting it every time.
static void wake_at(struct nl_fleet_agent *agent, uint64_t at_ms) {
    uint64_t now_ms = agent->link.now_ms;
    if (at_ms == 0 || at_ms == UINT64_MAX) {
        return;
    }
    if (at_ms > now_ms + GRID_MS) {
        at_ms = roundup(at_ms, (uint64_t)GRID_MS);
    }
    if (at_ms < agent->timer_at_ms) {
        agent->timer_at_ms = at_ms;
        uv_timer_start(&agent->timer, on_agent_timer, MAX(at_ms, now_ms + 1) - now_ms, 0);
    }
}

static void count_standby(struct nl_fleet_agent *agent) {
    struct nl_fleet *fleet = agent->fleet;
    const struct nl_sim_standby *standby = &agent->link.standby;
    bool has = standby->conn != NULL && standby->conn->state == NL_SIM_STANDBY;
    if (has && !agent->has_standby) {
        fleet->progress_us = nl_clock_mono_us();
    }
    fleet->stats.standbys -= agent->has_standby;
    fleet->standbys_wanted -= agent->wants_standby;
    agent->has_standby = has;
    agent->wants_standby = standby->within_ms != 0;
    fleet->stats.standbys += agent->has_standby;
    fleet->standbys_wanted += agent->wants_standby;
}

static void end_step(struct nl_fleet_agent *agent) {
    uint64_t at_ms = nl_sim_link_end(&agent->link);
    wake_at(agent, agent->advance_at_ms);
    wake_at(agent, agent->ping_at_ms);
    wake_at(agent, at_ms);
    count_standby(agent);
}

static void measure_round_trip(struct nl_fleet_agent *agent) {
    uint64_t interval_ms = agent->fleet->options.ping_ms;
    agent->ping_at_ms = agent->link.now_ms;
    agent->ping_at_ms += interval_ms != 0 ? interval_ms : agent->link.session.ping_ms;
    if (agent->pinged_us == 0) {
        agent->pinged_us = nl_clock_mono_us();
        nl_sim_link_ping(agent->link.main, agent->pinged_us);
    }
}

static void on_agent_timer(uv_timer_t *timer) {
    struct nl_fleet_agent *agent = timer->data;
    agent->timer_at_ms = UINT64_MAX;
    begin_step(agent);
    if (agent->advance_at_ms != 0 && agent->advance_at_ms <= agent->link.now_ms) {
        nl_fleet_tasks_advance(agent);
    }
    if (agent->ping_at_ms != 0 && agent->ping_at_ms <= agent->link.now_ms) {
        measure_round_trip(agent);
    }
    end_step(agent);
}

// ---- what a link asks for --------------------------------------------------

static size_t address_index(const struct nl_sim_conn *conn) {
    const struct nl_fleet_agent *agent = conn->link->user;
    const struct nl_client_target *target = &agent->fleet->bench->cli->target;
    size_t i = 0;
    while (strcmp(target->addresses[i], conn->address) != 0) {
        i++;
    }
    return i;
}

static const char *open_connection(struct nl_sim_conn *conn) {
    struct nl_fleet_agent *agent = conn->link->user;
    struct nl_fleet *fleet = agent->fleet;
    bool standby = conn->state == NL_SIM_PREPARING;
    const struct nl_rpc_metadata metadata[] = {{"agent-id", agent->id},
                                               {"agent-token", agent->token},
                                               {NL_METADATA_PROTOCOL, "1"},
                                               {standby ? NL_METADATA_STANDBY : NULL, "1"},
                                               {NULL, NULL}};
    const char *why = NULL;
    uint32_t source = fleet->options.source + (uint32_t)nl_fleet_index(agent);
    conn->transport =
        nl_dial_open(fleet->dialer, address_index(conn), source, metadata, conn, &why);
    return why;
}

static bool is_connected(const struct nl_sim_conn *conn) {
    return nl_dial_is_connected(conn->transport);
}

static int send_message(struct nl_sim_conn *conn, const Nodelink__V1__TaskResponse *response) {
    return nl_dial_send(conn->transport, response);
}

static void say_hello(struct nl_sim_conn *conn) {
    nl_fleet_tasks_hello(conn->link->user, conn);
}

// A silent node failed soon after its last message to any agent. If it still talks to others, only
// this connection failed, at the latest when the first ping got no answer.
static uint64_t failure_time_us(const struct nl_fleet_agent *agent) {
    uint64_t asked_us = nl_dial_pinged_ms(agent->link.main->transport) * 1000;
    if (asked_us == 0) {
        asked_us = agent->link.session.asked_at_ms * 1000;
    }
    if (asked_us == 0) {
        return nl_clock_mono_us();
    }
    return MIN(asked_us, agent->fleet->heard_us[agent->address]);
}

static void on_stream_ended(struct nl_fleet_agent *agent, bool failed) {
    struct nl_fleet *fleet = agent->fleet;
    fleet->stats.connected--;
    agent->ping_at_ms = agent->pinged_us = 0;
    if (failed) {
        fleet->stats.lost++;
        agent->lost_us = failure_time_us(agent);
    }
    if (fleet->hooks.lost != NULL) {
        fleet->hooks.lost(fleet->options.user, agent);
    }
}

static void close_connection(struct nl_sim_conn *conn, const char *why) {
    struct nl_fleet_agent *agent = conn->link->user;
    struct nl_fleet_stats *stats = &agent->fleet->stats;
    if (why != NULL && conn != conn->link->main && conn != conn->link->standby.conn) {
        snprintf(stats->last_refusal, sizeof stats->last_refusal, "%s", why);
    }
    if (conn->state == NL_SIM_UP) {
        on_stream_ended(agent, why != NULL);
    }
    if (conn->state == NL_SIM_UP && why == NULL) {
        nl_dial_leave(conn->transport);
    } else {
        nl_dial_close(conn->transport);
    }
}

static void on_welcomed(struct nl_sim_conn *conn) {
    struct nl_fleet_agent *agent = conn->link->user;
    struct nl_fleet *fleet = agent->fleet;
    uint64_t now_us = nl_clock_mono_us();
    uint64_t away_us = agent->lost_us != 0 ? MAX(now_us - agent->lost_us, 1) : 0;
    agent->lost_us = 0;
    agent->address = address_index(conn);
    fleet->heard_us[agent->address] = now_us;
    if (fleet->options.ping_ms != 0) {  // spread over the interval
        agent->ping_at_ms = conn->link->now_ms + conn->link->random % fleet->options.ping_ms;
    } else if (nl_fleet_index(agent) < PINGING_MAX) {
        agent->ping_at_ms = conn->link->now_ms;
    }
    fleet->stats.connected++;
    fleet->progress_us = now_us;
    if (fleet->started <= fleet->options.count) {
        fleet->stats.last_us = now_us;
    }
    nl_histogram_add(&fleet->stats.connect_us, now_us - conn->begun_ms * 1000);
    if (away_us > 0) {
        nl_histogram_add(&fleet->stats.away_us, away_us);
    }
    nl_fleet_tasks_welcomed(agent);
    if (fleet->hooks.up != NULL) {
        fleet->hooks.up(fleet->options.user, agent, away_us);
    }
}

static uint64_t reserve_round(struct nl_sim_link *link) {
    struct nl_fleet *fleet = ((struct nl_fleet_agent *)link->user)->fleet;
    uint64_t at_us = MAX(fleet->next_round_us, link->now_ms * 1000);
    fleet->next_round_us = at_us + 1000000 / ROUNDS_PER_S;
    return at_us / 1000;
}

// A first connection keeps its node while other agents get in, so that the agents end up where the
// benchmark wants them.
static bool is_patient(const struct nl_sim_link *link) {
    const struct nl_fleet_agent *agent = link->user;
    return link->epoch == 0 && nl_clock_mono_us() < agent->fleet->progress_us + STALLED_US;
}

static const struct nl_sim_driver DRIVER = {.connect = open_connection,
                                            .is_connected = is_connected,
                                            .send = send_message,
                                            .hello = say_hello,
                                            .close = close_connection,
                                            .up = on_welcomed,
                                            .reserve_round = reserve_round,
                                            .is_patient = is_patient};

// ---- what a connection reports ---------------------------------------------

static void on_handshake(void *user) {
    const struct nl_sim_conn *conn = user;
    struct nl_fleet_agent *agent = conn->link->user;
    agent->fleet->stats.reconnect_handshakes +=
        conn->state != NL_SIM_PREPARING && agent->lost_us != 0;
}

static void on_headers(void *user) {
    struct nl_sim_conn *conn = user;
    char node[NL_SIM_NAME_SIZE];
    bool standby = nl_dial_header(conn->transport, NL_METADATA_STANDBY, node, sizeof node) &&
                   nl_dial_header(conn->transport, NL_METADATA_NODE, node, sizeof node);
    begin_step(conn->link->user);
    nl_sim_link_headers(conn, standby ? node : NULL);
    end_step(conn->link->user);
}

static void on_message(void *user, const Nodelink__V1__TaskRequest *request) {
    struct nl_sim_conn *conn = user;
    struct nl_fleet_agent *agent = conn->link->user;
    begin_step(agent);
    if (nl_sim_link_message(conn, request)) {
        uint64_t now_us = agent->fleet->heard_us[agent->address] = nl_clock_mono_us();
        if (request->control_case == NODELINK__V1__TASK_REQUEST__CONTROL_PONG &&
            agent->pinged_us != 0 && request->pong->nonce == agent->pinged_us) {
            nl_histogram_add(&agent->fleet->stats.ping_us, now_us - agent->pinged_us);
            agent->pinged_us = 0;
        }
        nl_fleet_tasks_request(agent, request);
    }
    end_step(agent);
}

static void on_ended(void *user, enum nl_rpc_code code, const char *why) {
    struct nl_sim_conn *conn = user;
    begin_step(conn->link->user);
    nl_sim_link_ended(conn, code, why);
    end_step(conn->link->user);
}

// ---- the first connections -------------------------------------------------

static bool may_start(const struct nl_fleet *fleet, uint64_t now_us) {
    size_t settled = fleet->stats.connected + fleet->stats.standbys;
    if (fleet->started == fleet->options.count && fleet->stats.connected < fleet->options.count) {
        return false;
    }
    return fleet->next_start_us <= now_us && nl_dialer_count(fleet->dialer) < settled + OPENING_MAX;
}

// Opens the streams of all agents at the given rate, and then their standbys.
static void on_starter(uv_timer_t *timer) {
    struct nl_fleet *fleet = timer->data;
    size_t count = fleet->options.count;
    uint64_t now_us = nl_clock_mono_us();
    fleet->next_start_us = MAX(fleet->next_start_us, now_us - (uint64_t)STARTER_MS * 2000);
    for (; fleet->started < 2 * count && may_start(fleet, now_us); fleet->started++) {
        struct nl_fleet_agent *agent = &fleet->agents[fleet->started % count];
        begin_step(agent);
        if (fleet->started < count) {
            nl_sim_link_start(&agent->link);
        } else {
            nl_sim_link_hurry_standby(&agent->link);
        }
        end_step(agent);
        fleet->next_start_us += 1000000 / fleet->options.connects_per_s;
    }
    if (fleet->started == 2 * count) {
        uv_timer_stop(timer);
    }
}

// ---- open, connect, close --------------------------------------------------

static void name_agent(void *user, size_t i, char *out, size_t size) {
    snprintf(out, size, "%s", nl_fleet_id(user, i));
}

static void take_token(void *user, size_t i, const char *token) {
    struct nl_fleet *fleet = user;
    free(fleet->agents[i].token);
    fleet->agents[i].token = token != NULL ? strdup(token) : NULL;
}

// Fleets with different prefixes are unlikely to overlap.
static uint32_t first_loopback_source(const char *prefix) {
    uint8_t hash[32];
    nl_sha256_of(prefix, strlen(prefix), hash);
    return 127u << 24 | (1u + hash[0] % 250) << 16 | (uint32_t)hash[1] << 8 | 1;
}

// Initializes every agent, also after an error.
static int init_agents(struct nl_fleet *fleet) {
    const struct nl_client_target *target = &fleet->bench->cli->target;
    struct nl_link_strings addresses = {(char *const *)target->addresses, target->n_addresses};
    int rv = NL_OK;
    for (size_t i = 0; i < fleet->options.count; i++) {
        struct nl_fleet_agent *agent = &fleet->agents[i];
        const char *first = addresses.items[fleet->options.together ? 0 : i % addresses.count];
        agent->fleet = fleet;
        snprintf(agent->id, sizeof agent->id, "%s-%zu", fleet->options.prefix, i);
        uv_timer_init(fleet->bench->loop, &agent->timer);
        agent->timer.data = agent;
        agent->timer_at_ms = UINT64_MAX;
        if (nl_sim_link_init(&agent->link, &DRIVER, agent->id, addresses, first) != NL_OK) {
            rv = NL_ENOMEM;
        }
        agent->link.user = agent;
        agent->link.wants_standby = fleet->options.standbys && addresses.count > 1;
    }
    return rv;
}

// Nodes store each agent's certificate, so it is part of the load. Nobody keeps the key.
static char *new_certificate(void) {
    char *key = nl_seal_new_key();
    char *certificate = key != NULL ? nl_seal_certificate(key) : NULL;
    free(key);
    return certificate;
}

static int fail_without_memory(struct nl_bench *bench) {
    return nl_cli_fail(bench->cli, &(struct nl_failure){.code = "INTERNAL"}, "out of memory");
}

int nl_fleet_open(struct nl_bench *bench, const struct nl_fleet_options *options,
                  struct nl_fleet **ret) {
    static const struct nl_dial_events EVENTS = {
        .handshake = on_handshake, .headers = on_headers, .message = on_message, .ended = on_ended};
    struct nl_fleet *fleet =
        calloc(1, sizeof *fleet + bench->cli->target.n_addresses * sizeof *fleet->heard_us);
    if (fleet == NULL || (fleet->agents = calloc(options->count, sizeof *fleet->agents)) == NULL) {
        free(fleet);
        return fail_without_memory(bench);
    }
    fleet->bench = bench;
    fleet->options = *options;
    if (options->hooks != NULL) {
        fleet->hooks = *options->hooks;
    }
    if (options->source == 0) {
        fleet->options.source = first_loopback_source(options->prefix);
    }
    if (options->connects_per_s == 0) {
        fleet->options.connects_per_s = CONNECTS_PER_S;
    }
    srandom((unsigned)nl_clock_mono_us());  // other processes must not pause for the same times
    nl_random_id(fleet->boot_id);
    nl_sha256_of("", 0, fleet->of_nothing);
    uv_timer_init(bench->loop, &fleet->starter);
    fleet->starter.data = fleet;
    fleet->handles = options->count + 1;
    fleet->certificate = new_certificate();
    *ret = fleet;
    if (init_agents(fleet) != NL_OK || fleet->certificate == NULL) {
        return fail_without_memory(bench);
    }
    fleet->dialer = nl_dialer_new(bench, &EVENTS);
    if (fleet->dialer == NULL) {
        return NL_EXIT_FAILED;
    }
    struct nl_bench_jobs jobs = {.kind = NL_BENCH_CREATE_TOKEN,
                                 .n = options->count,
                                 .doing = "creating tokens",
                                 .name = name_agent,
                                 .done = take_token,
                                 .user = fleet};
    return nl_bench_do_all(bench, &jobs);
}

static bool all_up(void *user) {
    struct nl_fleet *fleet = user;
    char line[96];
    snprintf(line, sizeof line, "connecting agents: %llu of %zu",
             (unsigned long long)fleet->stats.connected, fleet->options.count);
    if (fleet->stats.connected % 32 == 0) {
        nl_bench_draw(fleet->bench, line);
    }
    return fleet->stats.connected == fleet->options.count;
}

// Nodes may refuse standbys, so this does not insist on all of them.
static bool standbys_settled(void *user) {
    struct nl_fleet *fleet = user;
    return fleet->stats.standbys >= fleet->standbys_wanted || fleet->stats.lost > 0 ||
           nl_clock_mono_us() - fleet->progress_us > STALLED_US;
}

int nl_fleet_connect(struct nl_fleet *fleet) {
    struct nl_bench *b = fleet->bench;
    fleet->stats.first_us = fleet->progress_us = nl_clock_mono_us();
    uv_timer_start(&fleet->starter, on_starter, 1, STARTER_MS);
    uint64_t timeout_ms = ALL_UP_MS_MIN + fleet->options.count * 10;
    bool ok = false;
    uint64_t before = 0;
    do {  // a low --rate or a busy node needs longer, so give up only when no more agents connect
        before = fleet->stats.connected;
        ok = nl_bench_wait(b, all_up, fleet, timeout_ms);
    } while (!ok && !b->interrupted && fleet->stats.connected > before);
    if (ok) {
        nl_bench_wait(b, standbys_settled, fleet, timeout_ms);
    }
    nl_bench_draw(b, "");
    if (!ok && !b->interrupted) {
        bool refused = fleet->stats.last_refusal[0] != '\0';
        return nl_cli_fail(
            b->cli,
            &(struct nl_failure){.code = "UNAVAILABLE",
                                 .next = "check nodelink status, and each node's "
                                         "agents-max, connections-max and open file limit"},
            "only %llu of %zu agents could connect%s%s", (unsigned long long)fleet->stats.connected,
            fleet->options.count, refused ? "; the last refusal: " : "", fleet->stats.last_refusal);
    }
    return NL_EXIT_OK;
}

// Tasks that were acknowledged last may still be on their way here.
static bool settled(void *user) {
    struct nl_fleet *fleet = user;
    return fleet->unacked == 0 && nl_clock_mono_us() - fleet->quiet_us > QUIET_US;
}

static bool all_gone(void *user) {
    return nl_dialer_count(((struct nl_fleet *)user)->dialer) == 0;
}

static void request_held_acks(struct nl_fleet *fleet) {
    for (size_t i = 0; i < fleet->options.count; i++) {
        struct nl_sim_link *link = &fleet->agents[i].link;
        if (link->tasks > 0 && link->session.slow_ms != 0) {
            nl_sim_link_ping(link->main, 0);
        }
    }
}

static void leave(struct nl_fleet *fleet) {
    fleet->quiet_us = nl_clock_mono_us();
    uv_timer_stop(&fleet->starter);
    if (fleet->stats.executions > 0) {
        request_held_acks(fleet);
        nl_bench_drain(fleet->bench, settled, fleet, GONE_MS);
    }
    for (size_t i = 0; i < fleet->options.count; i++) {
        nl_sim_link_stop(&fleet->agents[i].link, "the benchmark is over");
        uv_timer_stop(&fleet->agents[i].timer);
    }
    nl_bench_wait(fleet->bench, all_gone, fleet, GONE_MS);
    nl_dialer_free(fleet->dialer);
}

static void on_timer_closed(uv_handle_t *handle) {
    struct nl_fleet *fleet = handle->data;
    if (--fleet->handles > 0) {
        return;
    }
    for (size_t i = 0; i < fleet->options.count; i++) {
        nl_fleet_tasks_free(&fleet->agents[i]);
        nl_sim_link_close(&fleet->agents[i].link);
        free(fleet->agents[i].token);
    }
    free(fleet->certificate);
    free(fleet->agents);
    free(fleet);
}

void nl_fleet_close(struct nl_fleet *fleet) {
    if (fleet == NULL) {
        return;
    }
    if (fleet->dialer != NULL) {
        leave(fleet);
    }
    struct nl_bench_jobs jobs = {.kind = NL_BENCH_REVOKE_TOKEN,
                                 .n = fleet->options.count,
                                 .doing = "revoking tokens",
                                 .cleaning = true,
                                 .name = name_agent,
                                 .user = fleet};
    nl_bench_do_all(fleet->bench, &jobs);
    for (size_t i = 0; i < fleet->options.count; i++) {
        fleet->agents[i].timer.data = fleet;
        uv_close((uv_handle_t *)&fleet->agents[i].timer, on_timer_closed);
    }
    uv_close((uv_handle_t *)&fleet->starter, on_timer_closed);
}
