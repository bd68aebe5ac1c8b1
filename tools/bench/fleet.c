#include "tools/bench/fleet.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/proto/names.h"
#include "tools/bench/dial.h"

enum {
    TICK_MS = 5,
    CONNECTS_PER_S = 2000,
    // The timing of a real agent with default settings.
    RACE_US = 500000,
    CONNECT_US = 3000000,
    HEADERS_US = 5000000,
    WELCOME_US = 10000000,
    STANDBY_PING_US = 20000000,
    BACKOFF_MS = 1000,
    BACKOFF_MS_MAX = 60000,
    PACED_US = 50000,
    OPENING_MAX = 128,  // first connections at a time
    // Rounds of attempts that start in one tick. Real agents have a processor each. Here, thousands
    // of new attempts at once would delay the running handshakes beyond their deadlines.
    ROUNDS_MAX = 6,
    LINKS_MAX = 3,
    STANDBYS_STALLED_US = 3000000,
    ALL_UP_MS_MIN = 30000,
    GONE_MS = 5000,
    PINGS_MISSED_MAX = 3,
    QUIET_US = 200000,
};

// A result that is not acknowledged.
struct result {
    struct result *next;
    uint32_t attempt;
    uint64_t stdout_bytes;
    uint8_t stdout_sha256[32];
    uint64_t at_ms;
    char task_id[];
};

// FREE -> CONNECTING -(headers)-> GREETING -(Welcome)-> UP
// FREE -> PREPARING -(headers)-> STANDBY -(the link that is UP ends)-> GREETING
enum link_state { FREE, CONNECTING, GREETING, UP, PREPARING, STANDBY };

struct link {
    struct nl_fleet_agent *agent;
    enum link_state state;
    struct nl_dial *dial;
    size_t address;
    uint64_t began_us;
    uint64_t due_us;  // UP and STANDBY: the next ping; otherwise the deadline
};

struct nl_fleet_agent {
    uint64_t due_us;  // the earliest of its times; 0: to be computed
    struct nl_fleet *fleet;
    char id[48];
    char node[64];  // of its latest Welcome
    char *token;    // owned
    struct link links[LINKS_MAX];
    struct link *main;           // GREETING or UP; or NULL
    size_t address;              // of the next connection
    uint64_t open_us;            // when to open it; UINT64_MAX: none is wanted
    uint64_t standby_within_us;  // 0: no standby
    bool paced;                  // it has not lost a stream yet
    uint64_t epoch;
    uint64_t lost_us;      // 0: never was up, or is up
    uint64_t pinged_us;    // 0: no ping is unanswered
    uint64_t ping_us;      // between pings
    uint64_t patience_us;  // for a pong
    uint32_t tries;        // since it was up
    struct result *results;
};

struct nl_fleet {
    struct nl_bench *bench;
    struct nl_fleet_options options;
    struct nl_fleet_hooks hooks;
    struct nl_fleet_agent *agents;
    struct nl_fleet_stats stats;
    char boot_id[27];
    uint8_t of_nothing[32];  // SHA-256
    uv_timer_t timer;
    bool started, closing;
    struct nl_dialer *dialer;
    size_t rounds;        // started in this tick
    size_t last_started;  // the agent of the latest one
    size_t open_calls, standbys_wanted;
    uint64_t progress_us;   // the latest Welcome or new standby
    size_t unacked;         // results
    uint64_t quiet_us;      // since when there are none
    uint64_t allowance_us;  // when the next new connection may begin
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

// ---- what an agent says ----------------------------------------------------

int nl_fleet_send(struct nl_fleet_agent *agent, Nodelink__V1__TaskResponse *response) {
    response->agent_id = agent->id;
    response->epoch = agent->epoch;
    return agent->main != NULL ? nl_dial_send(agent->main->dial, response) : NL_ECLOSED;
}

static void say_hello(struct nl_fleet_agent *agent) {
    Nodelink__V1__Hello hello = NODELINK__V1__HELLO__INIT;
    Nodelink__V1__TaskResponse response = NODELINK__V1__TASK_RESPONSE__INIT;
    size_t n = 0;
    for (struct result *r = agent->results; r != NULL; r = r->next) {
        n++;
    }
    Nodelink__V1__TaskRef *refs = calloc(n + 1, sizeof *refs);
    Nodelink__V1__TaskRef **pointers = calloc(n + 1, sizeof *pointers);
    if (refs != NULL && pointers != NULL) {
        size_t i = 0;
        for (struct result *r = agent->results; r != NULL; r = r->next, i++) {
            nodelink__v1__task_ref__init(&refs[i]);
            refs[i].task_id = r->task_id;
            refs[i].attempt = r->attempt;
            refs[i].phase = NODELINK__V1__TASK_REF__PHASE__FINISHED;
            refs[i].started_ms = r->at_ms;
            pointers[i] = &refs[i];
        }
        hello.version = (char *)"bench";
        hello.boot_id = agent->fleet->boot_id;
        hello.journal_id = agent->fleet->boot_id;
        hello.hostname = (char *)"bench";
        hello.os = (char *)"linux";
        hello.last_epoch = agent->epoch;
        hello.n_tasks = n;
        hello.tasks = pointers;
        response.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_HELLO;
        response.hello = &hello;
        nl_fleet_send(agent, &response);
    }
    free(refs);
    free(pointers);
}

int nl_fleet_started(struct nl_fleet_agent *agent, const char *task_id, uint32_t attempt) {
    Nodelink__V1__TaskStarted started = NODELINK__V1__TASK_STARTED__INIT;
    Nodelink__V1__ShellExecuteResponse shell = NODELINK__V1__SHELL_EXECUTE_RESPONSE__INIT;
    Nodelink__V1__TaskResponse response = NODELINK__V1__TASK_RESPONSE__INIT;
    started.started_ms = nl_clock_wall_ms();
    started.pid = 1;
    response.task_id = (char *)task_id;
    response.attempt = attempt;
    response.status = NODELINK__V1__TASK_RESPONSE__STATUS__IN_PROGRESS;
    response.response_case = NODELINK__V1__TASK_RESPONSE__RESPONSE_SHELL_EXECUTE;
    response.shell_execute = &shell;
    response.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_STARTED;
    response.started = &started;
    return nl_fleet_send(agent, &response);
}

static int send_result(struct nl_fleet_agent *agent, struct result *r) {
    Nodelink__V1__TaskResult result = NODELINK__V1__TASK_RESULT__INIT;
    Nodelink__V1__ShellExecuteResponse shell = NODELINK__V1__SHELL_EXECUTE_RESPONSE__INIT;
    Nodelink__V1__TaskResponse response = NODELINK__V1__TASK_RESPONSE__INIT;
    result.kind = NODELINK__V1__TASK_RESULT__KIND__EXITED;
    result.started_ms = result.finished_ms = r->at_ms;
    result.stdout_bytes = r->stdout_bytes;
    result.stdout_sha256 = (ProtobufCBinaryData){sizeof r->stdout_sha256, r->stdout_sha256};
    result.stderr_sha256 =
        (ProtobufCBinaryData){sizeof agent->fleet->of_nothing, agent->fleet->of_nothing};
    response.task_id = r->task_id;
    response.attempt = r->attempt;
    response.status = NODELINK__V1__TASK_RESPONSE__STATUS__COMPLETED;
    response.is_final = true;
    response.response_case = NODELINK__V1__TASK_RESPONSE__RESPONSE_SHELL_EXECUTE;
    response.shell_execute = &shell;
    response.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_RESULT;
    response.result = &result;
    return nl_fleet_send(agent, &response);
}

int nl_fleet_finish(struct nl_fleet_agent *agent, const char *task_id, uint32_t attempt,
                    uint64_t stdout_bytes, const uint8_t stdout_sha256[32]) {
    size_t len = strlen(task_id) + 1;
    struct result *r = calloc(1, sizeof *r + len);
    if (r == NULL) {
        return NL_ENOMEM;
    }
    memcpy(r->task_id, task_id, len);
    memcpy(r->stdout_sha256, stdout_sha256, sizeof r->stdout_sha256);
    r->stdout_bytes = stdout_bytes;
    r->attempt = attempt;
    r->at_ms = nl_clock_wall_ms();
    r->next = agent->results;
    agent->results = r;
    agent->fleet->unacked++;
    agent->fleet->stats.finished++;
    return send_result(agent, r);
}

void nl_fleet_answer(struct nl_fleet_agent *agent, const char *task_id, uint32_t attempt) {
    nl_fleet_finish(agent, task_id, attempt, 0, agent->fleet->of_nothing);
}

static void say_pong(struct nl_fleet_agent *agent, uint64_t nonce) {
    Nodelink__V1__Pong pong = NODELINK__V1__PONG__INIT;
    Nodelink__V1__TaskResponse response = NODELINK__V1__TASK_RESPONSE__INIT;
    pong.nonce = nonce;
    response.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_PONG;
    response.pong = &pong;
    nl_fleet_send(agent, &response);
}

static void say_ping(struct nl_fleet_agent *agent, uint64_t now_us) {
    Nodelink__V1__Ping ping = NODELINK__V1__PING__INIT;
    Nodelink__V1__TaskResponse response = NODELINK__V1__TASK_RESPONSE__INIT;
    ping.nonce = now_us;
    response.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_PING;
    response.ping = &ping;
    if (nl_fleet_send(agent, &response) == NL_OK) {
        agent->pinged_us = now_us;
    }
}

// Tasks that answer at once have no output.
static void no_output(struct nl_fleet_agent *agent, const Nodelink__V1__TaskRequest *request) {
    Nodelink__V1__OutputEnd end = NODELINK__V1__OUTPUT_END__INIT;
    Nodelink__V1__TaskResponse response = NODELINK__V1__TASK_RESPONSE__INIT;
    end.sub = request->output_open->sub;
    end.why = NODELINK__V1__OUTPUT_END__WHY__COMPLETE;
    response.task_id = request->output_open->task_id;
    response.attempt = request->output_open->attempt;
    response.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_OUTPUT_END;
    response.output_end = &end;
    nl_fleet_send(agent, &response);
}

// ---- its connections -------------------------------------------------------

static size_t n_addresses(const struct nl_fleet *fleet) {
    return fleet->bench->cli->target.n_addresses;
}

static struct link *link_in(struct nl_fleet_agent *agent, enum link_state state) {
    for (size_t i = 0; i < LINKS_MAX; i++) {
        if (agent->links[i].state == state) {
            return &agent->links[i];
        }
    }
    return NULL;
}

static void close_link(struct link *link) {
    struct nl_fleet_agent *agent = link->agent;
    agent->fleet->open_calls--;
    agent->fleet->stats.standbys -= link->state == STANDBY;
    agent->main = agent->main != link ? agent->main : NULL;
    agent->due_us = 0;
    nl_dial_close(link->dial);
    link->state = FREE;
}

static void close_links_except(struct nl_fleet_agent *agent, const struct link *kept) {
    for (size_t i = 0; i < LINKS_MAX; i++) {
        if (agent->links[i].state != FREE && &agent->links[i] != kept) {
            close_link(&agent->links[i]);
        }
    }
}

static uint64_t pause_us(const struct nl_fleet_agent *agent) {
    double ceiling = BACKOFF_MS;
    for (size_t round = agent->tries / n_addresses(agent->fleet);
         round > 1 && ceiling < BACKOFF_MS_MAX; round--) {
        ceiling *= 1.5;
    }
    return 1000 * (1 + (uint64_t)rand() % MIN((uint64_t)ceiling, BACKOFF_MS_MAX));
}

// Like real agents, those of one node spread over all the other nodes.
static size_t other_address(const struct link *link) {
    size_t n = n_addresses(link->agent->fleet);
    return n > 1 ? (link->address + 1 + (size_t)rand() % (n - 1)) % n : 0;
}

static void plan_standby(struct nl_fleet_agent *agent, bool at_once) {
    uint64_t half_us = agent->standby_within_us / 2;
    agent->address = other_address(agent->main);
    agent->open_us = UINT64_MAX;
    if (half_us > 0) {
        agent->open_us = at_once ? 0 : nl_clock_mono_us() + half_us + (uint64_t)rand() % half_us;
    }
}

static void greet(struct link *link) {
    struct nl_fleet_agent *agent = link->agent;
    close_links_except(agent, link);
    agent->fleet->stats.standbys -= link->state == STANDBY;
    agent->main = link;
    agent->open_us = UINT64_MAX;
    link->state = GREETING;
    link->due_us = nl_clock_mono_us() + WELCOME_US;
    say_hello(agent);
}

static void fail_over(struct nl_fleet_agent *agent, size_t address) {
    struct nl_fleet *fleet = agent->fleet;
    struct link *standby = link_in(agent, STANDBY);
    fleet->stats.connected--;
    fleet->stats.lost++;
    agent->lost_us = agent->open_us = nl_clock_mono_us();
    agent->address = address;
    agent->paced = false;
    close_links_except(agent, standby);
    if (fleet->hooks.lost != NULL) {
        fleet->hooks.lost(fleet->options.user, agent);
    }
    if (standby != NULL) {
        standby->began_us = agent->lost_us;
        greet(standby);
    }
}

static void on_ended(void *user, const char *why) {
    struct link *link = user;
    struct nl_fleet_agent *agent = link->agent;
    struct nl_fleet *fleet = agent->fleet;
    enum link_state state = link->state;
    close_link(link);
    if (state == UP) {
        fail_over(agent, other_address(link));
    } else if (state == PREPARING || state == STANDBY) {
        plan_standby(agent, false);
    } else {
        fleet->stats.refused++;
        snprintf(fleet->stats.last_refusal, sizeof fleet->stats.last_refusal, "%s", why);
        if (agent->tries == 0 || agent->tries % n_addresses(fleet) != 0) {
            agent->open_us = 0;
        } else if (link_in(agent, CONNECTING) == NULL) {
            agent->open_us = nl_clock_mono_us() + pause_us(agent);
        }
    }
}

static void on_handshake(void *user) {
    const struct link *link = user;
    link->agent->fleet->stats.reconnect_handshakes +=
        link->state == CONNECTING && link->agent->lost_us != 0;
}

static void on_headers(void *user) {
    struct link *link = user;
    struct nl_fleet *fleet = link->agent->fleet;
    if (link->state == CONNECTING) {
        greet(link);
    } else if (link->state == PREPARING &&
               nl_dial_header_is(link->dial, NL_METADATA_STANDBY, "1") &&
               !nl_dial_header_is(link->dial, NL_METADATA_NODE, link->agent->node)) {
        link->state = STANDBY;
        fleet->stats.standbys++;
        fleet->progress_us = nl_clock_mono_us();
        link->due_us = fleet->progress_us + STANDBY_PING_US;
    } else {
        on_ended(link, "unexpected response headers");
    }
}

static bool awaits_headers(const struct nl_fleet_agent *agent) {
    for (size_t i = 0; i < LINKS_MAX; i++) {
        if (agent->links[i].state == CONNECTING && nl_dial_is_connected(agent->links[i].dial)) {
            return true;
        }
    }
    return false;
}

// Opens the standby of a connected agent, or else makes the next attempt of the round.
static void open_link(struct nl_fleet_agent *agent) {
    struct nl_fleet *fleet = agent->fleet;
    struct link *link = link_in(agent, FREE);
    bool standby = agent->main != NULL;
    uint64_t now = nl_clock_mono_us();
    const struct nl_rpc_metadata metadata[] = {{"agent-id", agent->id},
                                               {"agent-token", agent->token},
                                               {NL_METADATA_PROTOCOL, "1"},
                                               {standby ? NL_METADATA_STANDBY : NULL, "1"},
                                               {NULL, NULL}};
    const char *why = NULL;
    agent->open_us = UINT64_MAX;
    if (link == NULL || awaits_headers(agent)) {
        return;
    }
    *link = (struct link){.agent = agent,
                          .state = standby ? PREPARING : CONNECTING,
                          .address = agent->address,
                          .began_us = now,
                          .due_us = now + CONNECT_US};
    agent->address = (agent->address + 1) % n_addresses(fleet);
    agent->tries += !standby;
    // First connections do not race, so that the agents end up where the benchmark wants them.
    if (!agent->paced && agent->tries % n_addresses(fleet) != 0) {
        agent->open_us = now + RACE_US;
    }
    fleet->open_calls++;
    uint32_t source = fleet->options.source + (uint32_t)nl_fleet_index(agent);
    link->dial = nl_dial_open(fleet->dialer, link->address, source, metadata, link, &why);
    if (link->dial == NULL) {
        on_ended(link, why);
    }
}

// ---- what it is told -------------------------------------------------------

static void on_welcome(struct nl_fleet_agent *agent, const Nodelink__V1__Welcome *welcome) {
    struct nl_fleet *fleet = agent->fleet;
    uint64_t now = nl_clock_mono_us();
    uint64_t away = agent->lost_us != 0 ? now - agent->lost_us : 0;
    if (agent->main->state == UP) {
        return;
    }
    agent->main->state = UP;
    agent->due_us = 0;
    snprintf(agent->node, sizeof agent->node, "%s", welcome->node);
    fleet->standbys_wanted -= agent->standby_within_us > 0;
    agent->standby_within_us =
        fleet->options.standbys && n_addresses(fleet) > 1 ? 1000 * welcome->standby_within_ms : 0;
    fleet->standbys_wanted += agent->standby_within_us > 0;
    plan_standby(agent, agent->paced);
    agent->epoch = welcome->epoch;
    agent->tries = 0;
    agent->lost_us = agent->pinged_us = 0;
    agent->ping_us =
        1000 * (fleet->options.ping_ms > 0 ? fleet->options.ping_ms : welcome->ping_interval_ms);
    agent->ping_us = agent->ping_us > 0 ? agent->ping_us : 10000000;
    // Frequent pings must measure a slow answer, not drop a stream that a real agent would keep.
    uint64_t node_us = 1000 * (uint64_t)welcome->ping_interval_ms;
    agent->patience_us = PINGS_MISSED_MAX * (node_us > agent->ping_us ? node_us : agent->ping_us);
    // Spread, so that pings of a fleet that connected together don't come together for ever.
    agent->main->due_us = now + (uint64_t)rand() % agent->ping_us;
    fleet->stats.connected++;
    fleet->stats.last_us = fleet->progress_us = now;
    nl_histogram_add(&fleet->stats.connect_us, now - agent->main->began_us);
    if (away > 0) {
        nl_histogram_add(&fleet->stats.away_us, away);
    }
    for (struct result *r = agent->results; r != NULL; r = r->next) {
        send_result(agent, r);
    }
    if (fleet->hooks.up != NULL) {
        fleet->hooks.up(fleet->options.user, agent, away);
    }
}

static void on_ack(struct nl_fleet_agent *agent, const Nodelink__V1__ResultAck *ack) {
    for (struct result **at = &agent->results; *at != NULL; at = &(*at)->next) {
        if (strcmp((*at)->task_id, ack->task_id) == 0 && (*at)->attempt == ack->attempt) {
            struct result *r = *at;
            *at = r->next;
            free(r);
            agent->fleet->unacked--;
            agent->fleet->quiet_us = nl_clock_mono_us();
            return;
        }
    }
}

static void on_control(struct nl_fleet_agent *agent, const Nodelink__V1__TaskRequest *request) {
    struct nl_fleet *fleet = agent->fleet;
    switch (request->control_case) {
        case NODELINK__V1__TASK_REQUEST__CONTROL_WELCOME:
            on_welcome(agent, request->welcome);
            return;
        case NODELINK__V1__TASK_REQUEST__CONTROL_PING:
            say_pong(agent, request->ping->nonce);
            return;
        case NODELINK__V1__TASK_REQUEST__CONTROL_PONG:
            if (request->pong->nonce == agent->pinged_us && agent->pinged_us != 0) {
                nl_histogram_add(&fleet->stats.ping_us, nl_clock_mono_us() - agent->pinged_us);
                agent->pinged_us = 0;
            }
            return;
        case NODELINK__V1__TASK_REQUEST__CONTROL_RESULT_ACK:
            on_ack(agent, request->result_ack);
            return;
        case NODELINK__V1__TASK_REQUEST__CONTROL_DRAIN:
            on_ended(agent->main, request->drain->reason);
            return;
        case NODELINK__V1__TASK_REQUEST__CONTROL_OUTPUT_OPEN:
        case NODELINK__V1__TASK_REQUEST__CONTROL_OUTPUT_CREDIT:
        case NODELINK__V1__TASK_REQUEST__CONTROL_OUTPUT_CLOSE:
            if (fleet->hooks.output != NULL) {
                fleet->hooks.output(fleet->options.user, agent, request);
            } else if (request->control_case == NODELINK__V1__TASK_REQUEST__CONTROL_OUTPUT_OPEN) {
                no_output(agent, request);
            }
            return;
        default:
            return;
    }
}

static void on_message(void *user, const Nodelink__V1__TaskRequest *request) {
    struct link *link = user;
    struct nl_fleet_agent *agent = link->agent;
    if (link != agent->main) {
        return;
    }
    if (request->task_case == NODELINK__V1__TASK_REQUEST__TASK_SHELL_EXECUTE) {
        if (agent->fleet->hooks.run != NULL) {
            agent->fleet->hooks.run(agent->fleet->options.user, agent, request->task_id,
                                    request->attempt);
        } else {
            nl_fleet_answer(agent, request->task_id, request->attempt);
        }
    } else if (request->control_case != NODELINK__V1__TASK_REQUEST__CONTROL__NOT_SET) {
        on_control(agent, request);
    }
}

// ---- time ------------------------------------------------------------------

// First connections follow --rate. After a loss, agents return as fast as this process allows.
static bool may_connect(struct nl_fleet *fleet, const struct nl_fleet_agent *agent,
                        uint64_t now_us) {
    uint64_t per_s =
        fleet->options.connects_per_s > 0 ? fleet->options.connects_per_s : CONNECTS_PER_S;
    if (!agent->paced && agent->tries % n_addresses(fleet) != 0) {
        return true;
    }
    if (!agent->paced) {
        if (fleet->rounds == ROUNDS_MAX) {
            return false;
        }
        fleet->rounds++;
        fleet->last_started = nl_fleet_index(agent);
        return true;
    }
    bool too_early = agent->main != NULL && fleet->stats.connected < fleet->options.count;
    uint64_t opening = fleet->open_calls - fleet->stats.connected - fleet->stats.standbys;
    if (too_early || opening >= OPENING_MAX || fleet->allowance_us > now_us) {
        return false;
    }
    uint64_t oldest = now_us - (uint64_t)TICK_MS * 2000;
    fleet->allowance_us = fleet->allowance_us > oldest ? fleet->allowance_us : oldest;
    fleet->allowance_us += 1000000 / per_s;
    return true;
}

static void ping_standby(struct link *link) {
    Nodelink__V1__Ping ping = NODELINK__V1__PING__INIT;
    Nodelink__V1__TaskResponse response = NODELINK__V1__TASK_RESPONSE__INIT;
    response.agent_id = link->agent->id;
    response.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_PING;
    response.ping = &ping;
    nl_dial_send(link->dial, &response);
}

static void on_link_due(struct link *link, uint64_t now_us) {
    struct nl_fleet_agent *agent = link->agent;
    if (link->state == STANDBY) {
        link->due_us = now_us + STANDBY_PING_US;
        ping_standby(link);
    } else if (link->state == UP && agent->pinged_us == 0) {
        link->due_us = now_us + agent->ping_us;
        say_ping(agent, now_us);
    } else if (link->state == UP && now_us - agent->pinged_us <= agent->patience_us) {
        link->due_us = now_us + agent->ping_us;
    } else if (link != agent->main && nl_dial_is_connected(link->dial) &&
               now_us < link->began_us + CONNECT_US + HEADERS_US) {
        link->due_us = link->began_us + CONNECT_US + HEADERS_US;
    } else if (agent->paced && link != agent->main &&
               now_us < agent->fleet->progress_us + CONNECT_US) {
        link->due_us =
            now_us + CONNECT_US;  // a first connection keeps its node while others get in
    } else {
        on_ended(link, "the node did not answer in time");
    }
}

static void on_due(struct nl_fleet *fleet, struct nl_fleet_agent *agent, uint64_t now_us) {
    for (size_t i = 0; i < LINKS_MAX; i++) {
        if (agent->links[i].state != FREE && now_us >= agent->links[i].due_us) {
            on_link_due(&agent->links[i], now_us);
        }
    }
    if (now_us >= agent->open_us && !fleet->closing && may_connect(fleet, agent, now_us)) {
        open_link(agent);
    }
    agent->due_us = agent->open_us;
    if (agent->open_us <= now_us && agent->paced) {
        agent->due_us = now_us + (uint64_t)rand() % PACED_US;
    }
    for (size_t i = 0; i < LINKS_MAX; i++) {
        if (agent->links[i].state != FREE) {
            agent->due_us = MIN(agent->due_us, agent->links[i].due_us);
        }
    }
}

static void on_timer(uv_timer_t *timer) {
    struct nl_fleet *fleet = timer->data;
    uint64_t now = nl_clock_mono_us();
    size_t first = fleet->last_started;
    fleet->rounds = 0;
    for (size_t i = 0; i < fleet->options.count; i++) {
        struct nl_fleet_agent *agent = &fleet->agents[(first + i) % fleet->options.count];
        if (now >= agent->due_us) {
            on_due(fleet, agent, now);
        }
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

int nl_fleet_open(struct nl_bench *bench, const struct nl_fleet_options *options,
                  struct nl_fleet **ret) {
    static const struct nl_dial_events EVENTS = {
        .handshake = on_handshake, .headers = on_headers, .message = on_message, .ended = on_ended};
    struct nl_fleet *fleet = calloc(1, sizeof *fleet);
    if (fleet == NULL || (fleet->agents = calloc(options->count, sizeof *fleet->agents)) == NULL) {
        free(fleet);
        nl_cli_fail(bench->cli, &(struct nl_failure){.code = "INTERNAL"}, "out of memory");
        return NL_EXIT_FAILED;
    }
    fleet->bench = bench;
    fleet->options = *options;
    if (options->hooks != NULL) {
        fleet->hooks = *options->hooks;
    }
    if (options->source == 0) {
        fleet->options.source = first_loopback_source(options->prefix);
    }
    nl_random_id(fleet->boot_id);
    nl_sha256_of("", 0, fleet->of_nothing);
    for (size_t i = 0; i < options->count; i++) {
        struct nl_fleet_agent *agent = &fleet->agents[i];
        agent->fleet = fleet;
        agent->paced = true;
        agent->address = options->together ? 0 : i % bench->cli->target.n_addresses;
        snprintf(agent->id, sizeof agent->id, "%s-%zu", options->prefix, i);
    }
    uv_timer_init(bench->loop, &fleet->timer);
    fleet->timer.data = fleet;
    *ret = fleet;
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
           nl_clock_mono_us() - fleet->progress_us > STANDBYS_STALLED_US;
}

int nl_fleet_connect(struct nl_fleet *fleet) {
    struct nl_bench *b = fleet->bench;
    fleet->started = true;
    fleet->stats.first_us = nl_clock_mono_us();
    uv_timer_start(&fleet->timer, on_timer, 1, TICK_MS);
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
        nl_cli_fail(b->cli,
                    &(struct nl_failure){.code = "UNAVAILABLE",
                                         .next = "check nodelink status, and each node's "
                                                 "agents-max, connections-max and open file limit"},
                    "only %llu of %zu agents could connect%s%s",
                    (unsigned long long)fleet->stats.connected, fleet->options.count,
                    refused ? "; the last refusal: " : "", fleet->stats.last_refusal);
        return NL_EXIT_FAILED;
    }
    return NL_EXIT_OK;
}

// Tasks that were acknowledged last may still be on their way here.
static bool settled(void *user) {
    struct nl_fleet *fleet = user;
    return fleet->unacked == 0 && nl_clock_mono_us() - fleet->quiet_us > QUIET_US;
}

static bool all_gone(void *user) {
    return ((struct nl_fleet *)user)->open_calls == 0;
}

static void say_goodbye(struct nl_fleet_agent *agent) {
    Nodelink__V1__Goodbye goodbye = NODELINK__V1__GOODBYE__INIT;
    Nodelink__V1__TaskResponse response = NODELINK__V1__TASK_RESPONSE__INIT;
    goodbye.reason = (char *)"the benchmark is over";
    response.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_GOODBYE;
    response.goodbye = &goodbye;
    struct link *up = link_in(agent, UP);
    close_links_except(agent, up);
    if (up != NULL) {
        nl_fleet_send(agent, &response);
        nl_dial_half_close(up->dial);
    }
}

static void leave(struct nl_fleet *fleet) {
    fleet->quiet_us = nl_clock_mono_us();
    if (fleet->stats.finished > 0) {
        nl_bench_wait(fleet->bench, settled, fleet, GONE_MS);
    }
    for (size_t i = 0; i < fleet->options.count; i++) {
        say_goodbye(&fleet->agents[i]);
    }
    nl_bench_wait(fleet->bench, all_gone, fleet, GONE_MS);
    for (size_t i = 0; i < fleet->options.count; i++) {
        if (fleet->agents[i].main != NULL) {
            on_ended(fleet->agents[i].main, "the benchmark is over");
        }
    }
    nl_dialer_free(fleet->dialer);
}

static void on_timer_closed(uv_handle_t *handle) {
    struct nl_fleet *fleet = handle->data;
    for (size_t i = 0; i < fleet->options.count; i++) {
        struct nl_fleet_agent *agent = &fleet->agents[i];
        while (agent->results != NULL) {
            struct result *next = agent->results->next;
            free(agent->results);
            agent->results = next;
        }
        free(agent->token);
    }
    free(fleet->agents);
    free(fleet);
}

void nl_fleet_close(struct nl_fleet *fleet) {
    if (fleet == NULL) {
        return;
    }
    fleet->closing = true;
    leave(fleet);
    struct nl_bench_jobs jobs = {.kind = NL_BENCH_REVOKE_TOKEN,
                                 .n = fleet->options.count,
                                 .doing = "revoking tokens",
                                 .cleaning = true,
                                 .name = name_agent,
                                 .user = fleet};
    nl_bench_do_all(fleet->bench, &jobs);
    uv_close((uv_handle_t *)&fleet->timer, on_timer_closed);
}
