// Simulated agents: thousands in one process, each with its own connections. They run no commands,
// but report a result for each task and repeat it until it is acknowledged. They detect failures,
// back off and fail over as real agents do (sim_link.h).
//
// Loop thread only.
#ifndef NODELINK_TOOLS_BENCH_FLEET_H
#define NODELINK_TOOLS_BENCH_FLEET_H

#include <nodelink/v1/task.pb-c.h>
#include <stddef.h>
#include <stdint.h>

#include "tools/bench/bench.h"

struct nl_fleet;
struct nl_fleet_agent;

// For agents that do more than answering at once. The requests are borrowed.
struct nl_fleet_hooks {
    // A new task has arrived. The hook ends it with nl_fleet_finish, _answer or _execute.
    void (*run)(void *user, struct nl_fleet_agent *agent, const char *task_id, uint32_t attempt);
    // OutputOpen, OutputCredit or OutputClose.
    void (*output)(void *user, struct nl_fleet_agent *agent,
                   const Nodelink__V1__TaskRequest *request);
    // The agent's stream has ended, and so have its subscriptions.
    void (*lost)(void *user, struct nl_fleet_agent *agent);
    // Welcomed. away_us: since nl_fleet_lost_us; 0 the first time, and after a planned move.
    void (*up)(void *user, struct nl_fleet_agent *agent, uint64_t away_us);
};

struct nl_fleet_options {
    size_t count;
    const char *prefix;                  // agent i is PREFIX-i
    uint64_t connects_per_s;             // 0: 2000
    uint64_t ping_ms;                    // all agents ping at this interval; 0: only a few ping
    bool together;                       // all begin at the first address, not spread over all
    bool standbys;                       // keep standby connections if the nodes offer them
    uint32_t source;                     // IPv4 address of agent 0 (dial.h); 0: one on loopback
    const struct nl_fleet_hooks *hooks;  // NULL or any of them NULL: answer at once
    void *user;
};

struct nl_fleet_stats {
    struct nl_histogram connect_us;  // from the connect to the Welcome
    struct nl_histogram ping_us;
    struct nl_histogram away_us;  // from the failure of a stream to the next Welcome
    uint64_t connected, lost, standbys;
    uint64_t executions;  // tasks received, except repeats of one that is not acknowledged
    uint64_t reconnect_handshakes;  // attempts after a loss that a node answered
    uint64_t first_us, last_us;  // of the first connects: when the first began, the last was done
    char last_refusal[160];
};

// Makes the agents' tokens. NL_EXIT_OK or the failure was printed; *ret is to be closed in both
// cases (it may be NULL).
int nl_fleet_open(struct nl_bench *bench, const struct nl_fleet_options *options,
                  struct nl_fleet **ret);
// Until all are welcomed and have standbys. NL_EXIT_OK or the failure was printed.
int nl_fleet_connect(struct nl_fleet *fleet);
// Says goodbye, waits for the ends of the streams, revokes the tokens. NULL is allowed.
void nl_fleet_close(struct nl_fleet *fleet);

const char *nl_fleet_id(const struct nl_fleet *fleet, size_t index);
struct nl_fleet_stats *nl_fleet_stats(struct nl_fleet *fleet);

// ---- for hooks -------------------------------------------------------------

size_t nl_fleet_index(const struct nl_fleet_agent *agent);
// Returns when the agent's stream failed, which for a silent node is before the agent noticed it.
// Returns 0 if the agent is connected or is leaving its node on purpose.
uint64_t nl_fleet_lost_us(const struct nl_fleet_agent *agent);
// As nl_dial_send; fills agent_id and epoch. NL_ECLOSED without a stream.
int nl_fleet_send(struct nl_fleet_agent *agent, Nodelink__V1__TaskResponse *response);
// What agents without hooks do: the result, which says the start, too.
void nl_fleet_answer(struct nl_fleet_agent *agent, const char *task_id, uint32_t attempt);
// Sends what a real agent sends for `true`: the start, and a moment later the result. Call it only
// from the `run` hook.
void nl_fleet_execute(struct nl_fleet_agent *agent, const char *task_id, uint32_t attempt);
// The start alone.
int nl_fleet_started(struct nl_fleet_agent *agent, const char *task_id, uint32_t attempt);
// Exit code 0, with these totals.
int nl_fleet_finish(struct nl_fleet_agent *agent, const char *task_id, uint32_t attempt,
                    uint64_t stdout_bytes, const uint8_t stdout_sha256[32]);

#endif
