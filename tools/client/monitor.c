// Ends calls that wait for a failed node, so that their owners repeat them on another node.
//
// When a call is overdue, the monitor probes another node with GetStatus. The reply has two uses.
// If the call is still connecting, the other node has won the race. If the call is connected, the
// reply tells whether the cluster considers its node gone. Without that hint, the fault may be in
// the client's own network, so a stream is given up only after a much longer timeout.
//
// The other node may be behind the same address. Such a probe uses a connection of its own, a twin.
// If it causes a move, the twin replaces the address's connection, because it is known to work.

#include <nodelink/v1/control.pb-c.h>
#include <stdlib.h>
#include <string.h>
#include <utlist.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/net/proxy.h"
#include "common/proto/names.h"
#include "common/rpc/interpose/connect_options.h"
#include "tools/client/internal.h"
#include "tools/client/renewal.h"

enum {
    TICK_MS = 50,
    // Time for which the process was suspended, or blocked on its output, is not the node's fault.
    TICK_MS_MAX = 2 * TICK_MS,
    HEARTBEAT_MS = 400,
    // A failed node loses all its streams together, so a few frequent heartbeats are enough.
    FREQUENT_STREAMS_MAX = 2,
    RARE_HEARTBEAT_MS = 5000,
    LATE_MS = 100,  // the delay of a heartbeat that starts the probes
    HANDSHAKE_MS = 1000,
    PROBE_GAP_MS = 90,
    PROBE_TIMEOUT_MS = 3000,
    PATIENCE_MS = HEARTBEAT_MS + LATE_MS,
    PATIENCE_RESET_MS = 15000,
    TIMEOUT_MS = 5000,
    TIMEOUT_MS_MAX = 60000,
};

static const char LOST_RACE[] = "failed to connect before another node did";
static const char GONE[] = "the other nodes report that it has failed";
static const char SILENT[] = "it has stopped responding";

struct nl_monitored_call {
    struct nl_monitored_call *prev, *next;
    struct nl_rpc_call *call;  // a reference
    struct nl_client_node *node;
    struct nl_monitor_rules rules;
    struct nl_rpc_activity activity;  // at the last tick
    uint64_t silent_ms;
    uint64_t timeout_ms;  // how late a heartbeat may be
};

static void forget_call(struct nl_monitor *monitor, struct nl_monitored_call *m) {
    DL_DELETE(monitor->calls, m);
    nl_rpc_call_unref(m->call);
    free(m);
}

// ---- the state of a call ---------------------------------------------------

static bool is_connecting(const struct nl_monitored_call *m) {
    return m->activity.received == 0 && !nl_rpc_channel_is_connected(m->node->channel);
}

// A host that has accepted the TCP connection is running, and may only be busy or far away.
static bool is_slow_to_connect(const struct nl_monitored_call *m) {
    if (m->silent_ms < NL_CLIENT_RACE_MS || !is_connecting(m)) {
        return false;
    }
    return m->silent_ms >= HANDSHAKE_MS || nl_proxy_address() != NULL ||
           !nl_connect_is_established(m->node->address);
}

static bool is_late(const struct nl_monitored_call *m) {
    uint64_t due_ms = (m->activity.has_heartbeats ? m->rules.heartbeat_ms : HEARTBEAT_MS) + LATE_MS;
    return m->rules.repeat != NL_CLIENT_ONCE && m->silent_ms >= due_ms;
}

static bool needs_another_address(const struct nl_monitored_call *m) {
    return !m->rules.stays &&
           ((is_late(m) && m->node->silent_ms >= HEARTBEAT_MS) || is_slow_to_connect(m));
}

// An HTTP/2 proxy passes each call to a node of its own, so other calls prove nothing about it.
static bool needs_twin(const struct nl_client *client, const struct nl_monitored_call *m) {
    return nl_shared_is_possible(client, m->node) &&
           (is_late(m) || (m->silent_ms >= PATIENCE_MS && is_connecting(m)));
}

static bool has_timed_out(const struct nl_monitored_call *m) {
    bool owes_first = m->activity.received == 0;
    return m->rules.heartbeat_ms > 0 && (m->activity.has_heartbeats || owes_first) &&
           m->silent_ms >= m->rules.heartbeat_ms + m->timeout_ms;
}

// ---- leaving a node --------------------------------------------------------

// Returns true if the call was ended. A write is ended only if it certainly was not sent.
static bool end_if_connecting(const struct nl_monitored_call *m) {
    if (!is_connecting(m)) {
        return false;
    }
    if (m->rules.repeat != NL_CLIENT_READ) {
        return nl_rpc_call_withdraw(m->call, LOST_RACE);
    }
    nl_rpc_call_abort(m->call, LOST_RACE);
    return true;
}

// Ends the calls to `node` that can be repeated elsewhere. Returns true if there were any.
static bool end_calls(struct nl_monitor *monitor, const struct nl_client_node *node, bool is_gone) {
    struct nl_monitored_call *m = NULL, *next = NULL;
    bool any = false;
    DL_FOREACH_SAFE (monitor->calls, m, next) {
        if (m->node != node || m->rules.stays || nl_rpc_call_is_closed(m->call)) {
            continue;
        }
        bool ended = (is_gone || is_slow_to_connect(m)) && end_if_connecting(m);
        if (!ended && is_gone && m->rules.repeat != NL_CLIENT_ONCE) {
            nl_rpc_call_abort(m->call, GONE);
            ended = true;
        }
        if (ended) {
            forget_call(monitor, m);
            any = true;
        }
    }
    return any;
}

// The name is preferred, because the client may reach a node under another address than the
// advertised one.
static bool is_reported_gone(const struct nl_client_node *node,
                             const Nodelink__V1__GetStatusReply *status) {
    for (size_t i = 0; status != NULL && i < status->n_members; i++) {
        const Nodelink__V1__Member *member = status->members[i];
        bool is_same = node->name != NULL ? strcmp(member->name, node->name) == 0
                                          : strcmp(member->grpc_address, node->address) == 0;
        if (is_same) {
            return member->gone;
        }
    }
    return false;
}

// `status` is NULL if the witness has refused the probe, which still shows that it is reachable.
static void leave_failed_nodes(struct nl_client *client, const struct nl_client_node *witness,
                               const Nodelink__V1__GetStatusReply *status) {
    for (size_t i = 0; i < client->n_nodes; i++) {
        struct nl_client_node *node = &client->nodes[i];
        bool is_gone = node->silent_ms >= HEARTBEAT_MS && is_reported_gone(node, status);
        if (node == witness || !end_calls(&client->monitor, node, is_gone)) {
            continue;
        }
        if (is_gone) {
            nl_rpc_channel_reconnect(node->channel);
        }
        if (i == client->current) {
            client->current = (size_t)(witness - client->nodes);
            client->missed = client->should_remember = true;
            nl_client_remember(client, witness);
        }
    }
}

// ---- probes ----------------------------------------------------------------

static void on_probe_reply(void *user, const struct nl_rpc_status *status,
                           ProtobufCMessage *message) {
    struct nl_client_node *witness = user;
    struct nl_client *client = witness->client;
    const Nodelink__V1__GetStatusReply *reply = (const void *)message;
    status =
        nl_client_incarnation_check(client->incarnation, witness->address, witness->probe, status);
    witness->probe = NULL;
    if (reply != NULL) {
        nl_shared_classify(witness, reply);
    }
    // Only a node in the majority can report another one as gone, so such a node is asked again.
    if (reply != NULL && reply->quorum) {
        client->monitor.next_probe = (size_t)(witness - client->nodes);
    }
    if (!nl_client_is_transient(status->code)) {
        leave_failed_nodes(client, witness, reply);
    }
    nl_rpc_message_free(message);
}

static void send_probe(const struct nl_client_node *node, struct nl_rpc_channel *channel,
                       nl_rpc_unary_cb done, void *user, struct nl_rpc_call **ret) {
    static const Nodelink__V1__GetStatusRequest REQUEST = NL_BRIEF_STATUS_REQUEST;
    const struct nl_rpc_call_options options = {.metadata = nl_client_metadata(node->client),
                                                .timeout_ms = PROBE_TIMEOUT_MS};
    if (channel != NULL) {
        (void)nl_rpc_unary(channel, &nodelink__v1__control_service__descriptor, "GetStatus",
                           &options, &REQUEST.base, done, user, ret);
    }
}

static void probe(struct nl_client *client, struct nl_client_node *node) {
    node->client = client;
    send_probe(node, nl_client_node_channel(client, node), on_probe_reply, node, &node->probe);
}

// The longer a silence lasts without a verdict, the less often the other nodes are asked.
static bool is_probe_due(const struct nl_monitor *monitor, const struct nl_monitored_call *m) {
    uint64_t gap_ms = monitor->tick_ms - monitor->probed_ms;
    return gap_ms >= PROBE_GAP_MS && gap_ms >= m->silent_ms / 8;
}

static void probe_another_node(struct nl_client *client, const struct nl_client_node *suspect) {
    struct nl_monitor *monitor = &client->monitor;
    for (size_t i = 0; i < client->n_nodes; i++) {
        struct nl_client_node *node = &client->nodes[monitor->next_probe];
        monitor->next_probe = (monitor->next_probe + 1) % client->n_nodes;
        if (node != suspect && node->probe == NULL) {
            monitor->probed_ms = monitor->tick_ms;
            probe(client, node);
            return;
        }
    }
}

// ---- probes of a shared address --------------------------------------------

// With `name` NULL, returns whether any member is gone.
static bool is_member_gone(const Nodelink__V1__GetStatusReply *status, const char *name) {
    for (size_t i = 0; i < status->n_members; i++) {
        const Nodelink__V1__Member *member = status->members[i];
        if (member->gone && (name == NULL || strcmp(member->name, name) == 0)) {
            return true;
        }
    }
    return false;
}

// Ends the calls to a shared address that wait for a failed node. Returns true if there were any.
static bool end_shared_calls(struct nl_monitor *monitor, const struct nl_client_node *node,
                             const Nodelink__V1__GetStatusReply *status) {
    struct nl_monitored_call *m = NULL, *next = NULL;
    bool any = false, guessed = false;
    if (nl_clock_mono_ms() >= node->rerouted_ms + PATIENCE_RESET_MS) {
        monitor->patience_ms = PATIENCE_MS;
    }
    DL_FOREACH_SAFE (monitor->calls, m, next) {
        if (m->node != node || nl_rpc_call_is_closed(m->call) || m->silent_ms < HEARTBEAT_MS) {
            continue;
        }
        const char *name = nl_rpc_call_metadata(m->call, NL_METADATA_NODE);
        // Until a call has a response, its node is unknown. It may only be slow.
        uint64_t patience_ms = m->rules.quick ? PATIENCE_MS : monitor->patience_ms;
        bool is_guess = m->activity.received == 0 && m->silent_ms >= patience_ms;
        bool ended = end_if_connecting(m);
        if (!ended && m->rules.repeat != NL_CLIENT_ONCE && (name != NULL || is_guess) &&
            is_member_gone(status, name)) {
            nl_rpc_call_abort(m->call, GONE);
            guessed |= name == NULL && !m->rules.quick;
            ended = true;
        }
        if (ended) {
            forget_call(monitor, m);
            any = true;
        }
    }
    monitor->patience_ms *= guessed ? 3 : 1;
    return any;
}

static void adopt_twin(struct nl_client_twin *twin) {
    struct nl_client_node *node = twin->node;
    struct nl_rpc_channel *old = node->channel;
    node->channel = twin->channel;
    twin->channel = old;  // freeing it would cancel the calls that still work
    nl_rpc_channel_reconnect(old);
    node->rerouted_ms = node->reconnected_ms = nl_clock_mono_ms();
}

static void on_twin_reply(void *user, const struct nl_rpc_status *status,
                          ProtobufCMessage *message) {
    struct nl_client_twin *twin = user;
    struct nl_client_node *node = twin->node;
    struct nl_monitor *monitor = &node->client->monitor;
    const Nodelink__V1__GetStatusReply *reply = (const void *)message;
    twin->probe = NULL;
    if (reply != NULL) {
        nl_shared_classify(node, reply);
    }
    if (monitor->closed) {
        // The channels are freed.
    } else if (reply == NULL && nl_renewal_is_requested(status->message)) {
        // No probe gets an answer before the exchange, and the waiting calls need it too.
        nl_client_token_renewed(node->client, status, twin->token_version);
    } else if (reply == NULL ? nl_client_is_transient(status->code) : !reply->quorum) {
        nl_rpc_channel_reconnect(twin->channel);  // the next probe may reach a better node
    } else if (reply != NULL && node->kind == NL_ADDRESS_SHARED &&
               end_shared_calls(monitor, node, reply)) {
        adopt_twin(twin);
    }
    nl_rpc_message_free(message);
}

// A twin stays with its address, because calls that it was adopted from may still use its channel.
static bool probe_with_twin(struct nl_client *client, struct nl_client_node *node) {
    for (size_t i = 0; i < NL_CLIENT_TWINS; i++) {
        struct nl_client_twin *twin = &client->monitor.twins[i];
        if (twin->probe != NULL || (twin->node != NULL && twin->node != node)) {
            continue;
        }
        twin->node = node;
        twin->token_version = client->token_version;
        node->client = client;
        if (twin->channel == NULL) {
            twin->channel = nl_client_open_channel(client, node->address);
        }
        client->monitor.probed_ms = client->monitor.tick_ms;
        send_probe(node, twin->channel, on_twin_reply, twin, &twin->probe);
        return true;
    }
    return false;
}

// Returns true if the call needs a probe. Twins and other addresses take turns.
static bool probe_for(struct nl_client *client, const struct nl_monitored_call *m) {
    struct nl_monitor *monitor = &client->monitor;
    bool wants_other = client->n_nodes > 1 && needs_another_address(m);
    bool wants_twin = needs_twin(client, m);
    if (!wants_other && !wants_twin) {
        return false;
    }
    bool is_twins_turn = wants_twin && !(wants_other && monitor->twin_was_last);
    monitor->twin_was_last = is_twins_turn && probe_with_twin(client, m->node);
    if (wants_other && !monitor->twin_was_last) {
        probe_another_node(client, m->node);
    }
    return true;
}

// ---- the timer -------------------------------------------------------------

static void count_silence(struct nl_client *client, uint64_t elapsed_ms) {
    struct nl_monitored_call *m = NULL, *next = NULL;
    for (size_t i = 0; i < client->n_nodes; i++) {
        client->nodes[i].silent_ms += elapsed_ms;
    }
    DL_FOREACH_SAFE (client->monitor.calls, m, next) {
        struct nl_rpc_activity activity = nl_rpc_call_activity(m->call);
        bool is_closed = nl_rpc_call_is_closed(m->call);
        m->silent_ms += elapsed_ms;
        if (is_closed || activity.received != m->activity.received) {
            m->silent_ms = m->node->silent_ms = 0;
        } else if (activity.has_unread) {
            m->silent_ms = 0;
        }
        m->activity = activity;
        if (is_closed) {
            forget_call(&client->monitor, m);
        }
    }
}

// A load balancer may pass a new connection to another node, so the old one is not used again.
static void end_silent_streams(struct nl_client *client) {
    struct nl_monitor *monitor = &client->monitor;
    struct nl_monitored_call *m = NULL, *next = NULL;
    const struct nl_client_node *reconnected = NULL;
    DL_FOREACH_SAFE (monitor->calls, m, next) {
        if (!has_timed_out(m)) {
            continue;
        }
        nl_rpc_call_abort(m->call, SILENT);
        if (m->node != reconnected) {
            nl_rpc_channel_reconnect(m->node->channel);
            reconnected = m->node;
        }
        // If the cause is a slow link, the same timeout would end the next stream, too.
        uint64_t next_ms = m->timeout_ms * 2 < TIMEOUT_MS_MAX ? m->timeout_ms * 2 : TIMEOUT_MS_MAX;
        monitor->timeout_ms = next_ms > monitor->timeout_ms ? next_ms : monitor->timeout_ms;
        client->should_remember = true;
        forget_call(monitor, m);
    }
}

static void on_tick(uv_timer_t *timer) {
    struct nl_client *client = timer->data;
    struct nl_monitor *monitor = &client->monitor;
    uint64_t elapsed_ms = uv_now(&client->loop) - monitor->tick_ms;
    monitor->tick_ms += elapsed_ms;
    count_silence(client, elapsed_ms < TICK_MS_MAX ? elapsed_ms : TICK_MS_MAX);
    end_silent_streams(client);
    if (monitor->calls == NULL) {
        uv_timer_stop(timer);
        return;
    }
    for (const struct nl_monitored_call *m = monitor->calls; m != NULL; m = m->next) {
        if (is_probe_due(monitor, m) && probe_for(client, m)) {
            return;
        }
    }
}

void nl_monitor_init(struct nl_client *client) {
    uv_timer_init(&client->loop, &client->monitor.timer);
    client->monitor.timer.data = client;
    client->monitor.timeout_ms = TIMEOUT_MS;
    client->monitor.patience_ms = PATIENCE_MS;
}

void nl_monitor_add(struct nl_client *client, struct nl_client_node *node, struct nl_rpc_call *call,
                    const struct nl_monitor_rules *rules) {
    struct nl_monitor *monitor = &client->monitor;
    struct nl_monitored_call *m = monitor->closed ? NULL : calloc(1, sizeof *m);
    if (m == NULL) {
        return;  // the call still ends with its connection
    }
    *m = (struct nl_monitored_call){.call = call, .node = node, .rules = *rules};
    m->timeout_ms = rules->bulky ? TIMEOUT_MS_MAX : monitor->timeout_ms;
    nl_rpc_call_ref(call);
    DL_APPEND(monitor->calls, m);
    if (!uv_is_active((uv_handle_t *)&monitor->timer)) {
        uv_update_time(&client->loop);
        monitor->tick_ms = uv_now(&client->loop);
        uv_timer_start(&monitor->timer, on_tick, TICK_MS, TICK_MS);
    }
}

void nl_monitor_close(struct nl_client *client) {
    struct nl_monitor *monitor = &client->monitor;
    while (monitor->calls != NULL) {
        forget_call(monitor, monitor->calls);
    }
    monitor->closed = true;
    for (size_t i = 0; i < NL_CLIENT_TWINS; i++) {
        nl_rpc_channel_free(monitor->twins[i].channel);
    }
    uv_close((uv_handle_t *)&monitor->timer, NULL);
}

// ---- streams ---------------------------------------------------------------

// Closed streams stay in the list until the next tick, and must not count against their successors.
static uint32_t choose_heartbeat_ms(const struct nl_monitor *monitor,
                                    const struct nl_client_node *node) {
    size_t frequent = 0;
    const struct nl_monitored_call *m = NULL;
    DL_FOREACH (monitor->calls, m) {
        frequent += m->node == node && m->rules.heartbeat_ms == HEARTBEAT_MS &&
                    !nl_rpc_call_is_closed(m->call);
        if (frequent == FREQUENT_STREAMS_MAX) {
            return RARE_HEARTBEAT_MS;
        }
    }
    return HEARTBEAT_MS;
}

int nl_client_start_stream(struct nl_client *client, const struct nl_client_stream *stream,
                           struct nl_rpc_call **ret) {
    // Another stream may have moved the client back to the node that this one has just left.
    if (stream->avoid != NULL) {
        nl_client_next(client, stream->avoid);
    }
    struct nl_client_node *node = &client->nodes[client->current];
    struct nl_rpc_channel *channel = nl_client_node_channel(client, node);
    if (channel == NULL) {
        return NL_ENOMEM;
    }
    const struct nl_rpc_call_options options = {
        .metadata = nl_client_metadata(client),
        .timeout_ms = stream->timeout_ms,
        .heartbeat_ms = choose_heartbeat_ms(&client->monitor, node),
    };
    int rc = nl_rpc_call_start(channel, &nodelink__v1__control_service__descriptor, stream->method,
                               &options, stream->handler, stream->user, ret);
    if (rc == NL_OK) {
        const struct nl_monitor_rules rules = {
            .repeat = NL_CLIENT_READ, .heartbeat_ms = options.heartbeat_ms, .bulky = stream->bulky};
        nl_monitor_add(client, node, *ret, &rules);
    }
    return rc;
}

void nl_client_pin_stream(struct nl_client *client, const struct nl_rpc_call *call) {
    struct nl_monitored_call *m = NULL;
    DL_SEARCH_SCALAR(client->monitor.calls, m, call, call);
    if (m != NULL) {
        forget_call(&client->monitor, m);
    }
}
