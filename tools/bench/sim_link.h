// When a simulated agent connects, pings, gives up and fails over. It makes the decisions of a real
// agent with default settings (agent/link/core), and tests/unit/tools/test_bench_link.c compares
// the two. There are two differences: it learns no addresses, and it does not check for pauses of
// its own process, which it shares with thousands of other agents.
//
// This module has no clock, random numbers or I/O. Each step consists of nl_sim_link_begin, at most
// one event, and nl_sim_link_end.
#ifndef NODELINK_TOOLS_BENCH_SIM_LINK_H
#define NODELINK_TOOLS_BENCH_SIM_LINK_H

#include <nodelink/v1/task.pb-c.h>

#include "common/link/backoff.h"
#include "common/link/servers.h"
#include "common/rpc/rpc.h"

enum { NL_SIM_RIVALS_MAX = 3, NL_SIM_CONNS_MAX = NL_SIM_RIVALS_MAX + 3, NL_SIM_NAME_SIZE = 68 };

// FREE -> CONNECTING -(timeout, but the transport is up)-> HEADERS
// CONNECTING or HEADERS -(headers)-> HELLO -(Welcome)-> UP
// FREE -> PREPARING -(headers)-> STANDBY -(the agent needs a new stream)-> HELLO
enum nl_sim_state {
    NL_SIM_FREE,
    NL_SIM_CONNECTING,
    NL_SIM_HEADERS,
    NL_SIM_HELLO,
    NL_SIM_UP,
    NL_SIM_PREPARING,
    NL_SIM_STANDBY,
};

struct nl_sim_conn {
    struct nl_sim_link *link;
    enum nl_sim_state state;
    const char *address;  // borrowed from the link's servers
    void *transport;      // the driver's
    uint64_t begun_ms;
    uint64_t due_ms;  // UP and STANDBY: the next ping; otherwise the timeout
    uint64_t said_at_ms;
    bool sent;          // since the last heartbeat or ping interval
    bool told_standby;  // has_standby in the last Ping
    bool was_standby;
};

// None of these may start another step of the same link.
struct nl_sim_driver {
    // Returns NULL, or why the attempt has failed already.
    const char *(*connect)(struct nl_sim_conn *conn);
    bool (*is_connected)(const struct nl_sim_conn *conn);  // TCP, TLS and HTTP/2 are set up
    int (*send)(struct nl_sim_conn *conn, const Nodelink__V1__TaskResponse *response);
    void (*hello)(struct nl_sim_conn *conn);  // must send the Hello with nl_sim_link_send
    // Ends the connection. `why` is NULL if it has not failed; an UP stream has then said goodbye.
    void (*close)(struct nl_sim_conn *conn, const char *why);
    void (*up)(struct nl_sim_conn *conn);  // welcomed
    // Reserves the time at which a round of attempts may start.
    uint64_t (*reserve_round)(struct nl_sim_link *link);
    // Whether an attempt keeps its node although it is late.
    bool (*is_patient)(const struct nl_sim_link *link);
};

// What belongs to the stream that is UP.
struct nl_sim_session {
    uint64_t up_at_ms, ping_ms, beat_ms;
    uint64_t slow_ms;         // the heartbeat interval of an idle agent; 0: beat_ms applies
    uint64_t slow_before_ms;  // slow_ms before the latest request
    uint64_t asked_at_ms;     // of the first ping after a late heartbeat
    unsigned missed, beats;
    bool heard, stable;
    bool draining;  // the node has asked the agent to move
    bool any_node;  // it named no node
    bool wish;      // it named a node, and keeps the agent if that one refuses
};

struct nl_sim_standby {
    struct nl_sim_conn *conn;  // PREPARING or STANDBY; or NULL
    uint64_t within_ms;        // 0: the node offers none
    uint64_t open_at_ms, nonce;
    unsigned failures;
    bool pinged, checked, node_full;
    char node[NL_SIM_NAME_SIZE];
};

struct nl_sim_link {
    const struct nl_sim_driver *driver;
    void *user;
    bool wants_standby;
    uint32_t tasks;  // not acknowledged; the driver counts them
    uint64_t now_ms, random, epoch;
    struct nl_sim_conn *main;     // UP, or NULL
    struct nl_sim_conn *opening;  // the newest attempt, or NULL; older ones are its rivals
    struct nl_sim_conn conns[NL_SIM_CONNS_MAX];
    struct nl_sim_session session;
    struct nl_sim_standby standby;
    char owner[NL_SIM_NAME_SIZE];  // the node of the latest Welcome
    uint64_t retry_at_ms;          // UINT64_MAX: not started, or stopped
    uint64_t look_at_ms;           // when to check whether `opening` is late; 0: never
    uint64_t grace_ms, heard_at_ms;
    unsigned silences;
    bool round_refused, round_failed, round_reserved;
    struct nl_link_backoff backoff;
    struct nl_link_servers servers;
};

// `first` is the address to try first, or NULL. Returns NL_OK or NL_ENOMEM; close the link in both
// cases.
int nl_sim_link_init(struct nl_sim_link *link, const struct nl_sim_driver *driver, const char *id,
                     struct nl_link_strings addresses, const char *first);
void nl_sim_link_close(struct nl_sim_link *link);

void nl_sim_link_begin(struct nl_sim_link *link, uint64_t now_ms, uint64_t random);
// Does what is due. Returns the time of the next step without an event, or UINT64_MAX.
uint64_t nl_sim_link_end(struct nl_sim_link *link);

// ---- events ----------------------------------------------------------------

void nl_sim_link_start(struct nl_sim_link *link);
void nl_sim_link_stop(struct nl_sim_link *link, const char *reason);
void nl_sim_link_hurry_standby(struct nl_sim_link *link);  // opens it without the usual delay
// `standby_node` is the node's name if it has accepted a standby connection, and NULL otherwise.
void nl_sim_link_headers(struct nl_sim_conn *conn, const char *standby_node);
// Returns whether the message arrived on the stream that is UP, and so may concern tasks.
bool nl_sim_link_message(struct nl_sim_conn *conn, const Nodelink__V1__TaskRequest *request);
void nl_sim_link_ended(struct nl_sim_conn *conn, enum nl_rpc_code code, const char *why);

// Fills agent_id and epoch. These two may also be called between steps.
int nl_sim_link_send(struct nl_sim_conn *conn, Nodelink__V1__TaskResponse *response);
void nl_sim_link_ping(struct nl_sim_conn *conn, uint64_t nonce);
// Call it when a short task ends. Returns the value of TaskResponse.slow_beat_ms.
uint64_t nl_sim_link_resume_slow(struct nl_sim_link *link);

#endif
