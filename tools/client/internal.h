// The client's state. Only the files of this folder include it.
#ifndef NODELINK_TOOLS_CLIENT_INTERNAL_H
#define NODELINK_TOOLS_CLIENT_INTERNAL_H

#include <nodelink/v1/control.pb-c.h>

#include "tools/client/client.h"
#include "tools/client/incarnation.h"

// How long a connection attempt may take before the next node is tried as well.
enum { NL_CLIENT_RACE_MS = 125 };

// How many extra connections to a shared address the monitor uses. Some may lead to a failed node.
enum { NL_CLIENT_TWINS = 3 };

enum nl_address_kind { NL_ADDRESS_UNKNOWN, NL_ADDRESS_OWN, NL_ADDRESS_SHARED };

struct nl_client_node {
    struct nl_client *client;
    const char *address;             // borrowed from the target or from `learned`
    char *name;                      // owned; from the last reply; NULL: not known yet
    struct nl_rpc_channel *channel;  // NULL until needed
    struct nl_rpc_call *probe;       // the monitor's open call to this node, or NULL
    uint64_t silent_ms;              // how long all open calls have received nothing
    bool is_supported;               // it has passed the version check (version.h)
    enum nl_address_kind kind;
    uint64_t reconnected_ms;  // when `channel` was last given a new connection
    uint64_t rerouted_ms;     // when the monitor last ended calls to repeat them at this address
    char stream_error[256];   // why the last stream to this address ended; "": none has
};

// Another connection to an address that may be shared.
struct nl_client_twin {
    struct nl_client_node *node;     // NULL: never used
    struct nl_rpc_channel *channel;  // NULL until needed
    struct nl_rpc_call *probe;       // or NULL
    uint32_t token_version;          // of the probe
};

struct nl_monitor {
    uv_timer_t timer;
    struct nl_monitored_call *calls;
    uint64_t tick_ms;     // when the timer last ran
    uint64_t probed_ms;   // when the last probe was started
    size_t next_probe;    // index of the node to probe next
    uint64_t timeout_ms;  // how late a heartbeat may be on new streams
    struct nl_client_twin twins[NL_CLIENT_TWINS];
    bool twin_was_last;    // the last probe used a twin
    uint64_t patience_ms;  // how long a call to a shared address may get no response at all
    bool closed;
};

struct nl_client {
    uv_loop_t loop;
    uv_async_t keep;  // the loop waits even while nothing else is active
    struct nl_rpc *rpc;
    const struct nl_client_target *target;
    struct nl_client_target learned;  // its addresses only
    struct nl_client_node *nodes;
    size_t n_nodes, current;
    size_t first;          // the node to start with if none is remembered
    size_t remembered;     // the node that the next command starts with
    bool should_remember;  // starting with `remembered` would delay the next command
    char answered[NL_CLIENT_ADDRESS_SIZE];  // the last node that did; "": none
    bool target_answered;                   // one of the target's own addresses did
    bool missed;                            // a node failed, and the next one was taken
    bool large_windows;
    uint64_t index;
    char *authorization;                 // "Bearer TOKEN"
    struct nl_rpc_metadata metadata[5];  // ended by key NULL
    uint32_t token_version;
    struct nl_renewal *renewal;  // NULL unless the first token is a JWT
    struct nl_client_request *requests;
    struct nl_monitor monitor;
    struct nl_client_incarnation *incarnation;
};

// Whether the code shows that the node could not be reached or could not serve the call.
bool nl_client_is_transient(enum nl_rpc_code code);
// As nl_client_read_status, and adds the reason and the rate limit of `call`, which may be NULL.
void nl_client_read_call(const struct nl_rpc_call *call, const struct nl_rpc_status *status,
                         const char *address, bool write, struct nl_client_error *ret);
// Whether a call that ended with this status is worth repeating, because the node refused the token
// of that version and the token file has another one. Later calls send the new token.
bool nl_client_token_renewed(struct nl_client *client, const struct nl_rpc_status *status,
                             uint32_t version);

// These three return NULL if the node is unknown or memory runs out.
struct nl_client_node *nl_client_find_node(struct nl_client *client, const char *address);
struct nl_rpc_channel *nl_client_open_channel(struct nl_client *client, const char *address);
struct nl_rpc_channel *nl_client_node_channel(struct nl_client *client,
                                              struct nl_client_node *node);
// Call it when a node has answered. After a costly failover, saves it for later commands.
void nl_client_remember(struct nl_client *client, const struct nl_client_node *node);
// Cancels all unary calls, and runs the loop until their callbacks have run.
void nl_client_stop_requests(struct nl_client *client);

// Record what a node's reply to GetStatus shows about the address at which it was asked. The second
// function also records the members as reachable through that address.
void nl_shared_classify(struct nl_client_node *node, const Nodelink__V1__GetStatusReply *status);
void nl_shared_learn(struct nl_client_node *node, const Nodelink__V1__GetStatusReply *status);
bool nl_shared_is_possible(const struct nl_client *client, const struct nl_client_node *node);
// Returns the shared address that leads to the member at `address`, or NULL.
struct nl_client_node *nl_shared_route(struct nl_client *client, const char *address,
                                       uint64_t *ret_id);
// After a failure: a TCP balancer chooses another node only for a new connection.
void nl_shared_reconnect(const struct nl_client *client, struct nl_client_node *node);
// Call it for each failed stream. Members behind a shared address are often firewalled, so if one
// of them is unreachable, the error also gets the last failure of the shared address.
void nl_shared_explain_stream(struct nl_client *client, struct nl_client_error *error);
// Completes the error of a forwarded call. Returns true if another route may reach the node.
bool nl_shared_read_failure(struct nl_client_error *error);

struct nl_monitor_rules {
    enum nl_client_repeat repeat;  // NL_CLIENT_READ for a stream, whose owner resumes it
    uint32_t heartbeat_ms;         // 0: a unary call
    bool bulky;                    // as in nl_client_stream
    bool stays;                    // the call cannot move to another address
    bool quick;                    // a working node answers it as fast as a probe
};

void nl_monitor_init(struct nl_client *client);
// Monitors a call until it is closed.
void nl_monitor_add(struct nl_client *client, struct nl_client_node *node, struct nl_rpc_call *call,
                    const struct nl_monitor_rules *rules);
void nl_monitor_close(struct nl_client *client);

#endif
