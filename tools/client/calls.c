// Unary calls, which are repeated on the next node where that is safe.

#include <inttypes.h>
#include <nodelink/v1/control.pb-c.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/forward.h"
#include "common/proto/messages.h"
#include "common/proto/names.h"
#include "common/rpc/interpose/connect_options.h"
#include "tools/client/errors.h"
#include "tools/client/internal.h"
#include "tools/client/renewal.h"
#include "tools/client/tls_reason.h"
#include "tools/client/version.h"

enum {
    CALL_MS = 10000,          // default for all tries of a call
    TRY_MS = 3000,            // one node, while there are others to ask
    CONNECT_GRACE_MS = 2000,  // a node being restarted is back by then
    SLOW_ROUND_MS = 1500,     // longer than refusals take, shorter than the handshake timeout
    BACKOFF_MS = 100,
    BACKOFF_MS_MAX = 1000,
    FORWARD_TRIES = 3,  // each may arrive at another node
    FALLBACK_CONNECT_MS = 300,
};

struct nl_client_request {
    struct nl_client *client;
    struct nl_client_request *next, *previous;
    struct nl_client_call call;
    nl_client_cb done;
    void *user;
    uv_timer_t timer;            // backoff; closed last, then this is freed
    struct nl_rpc_channel *own;  // of call.only; NULL else
    struct nl_rpc_call *rpc_call;
    char address[NL_CLIENT_ADDRESS_SIZE];  // being tried
    uint64_t first_round_ms;
    uint64_t started_ms, deadline_ms;
    uint64_t handshake_ms;  // when a retry last found an unanswered connection; 0: never
    uint64_t backoff_ms;
    size_t tries;                   // in this round over the nodes
    bool reached;                   // some node of this round could be connected to
    bool ambiguous;                 // a try may have done the write
    struct nl_client_error answer;  // the last failure that a node told itself; text "": none
    uint32_t token_version;
    uint64_t sent_ms;            // of the current try
    struct nl_client_node *via;  // the shared address that leads to call.only; NULL: none
    uint64_t node_id;            // of call.only, with `via`
    bool is_fallback;            // forwarding has failed, and call.only is tried directly
    bool stopping;
    bool remarked;
    bool is_checking;  // it waits for a call of the version check, whose `user` it is
    bool asks_status;  // that call is GetStatus, and not WhoAmI
    bool has_passed;   // the check of call.only, which need not be one of the client's nodes
    uint32_t feature_version;  // as the check has found it
    ProtobufCMessage *held;    // owned; the reply of a read, until the check has passed
};

static const struct nl_client_error CANCELLED = {.code = NL_RPC_CANCELLED, .text = "given up"};

static void on_request_closed(uv_handle_t *handle) {
    free(handle->data);
}

static void finish(struct nl_client_request *r, const struct nl_client_error *error,
                   ProtobufCMessage *reply) {
    if (r->previous != NULL) {
        r->previous->next = r->next;
    } else {
        r->client->requests = r->next;
    }
    if (r->next != NULL) {
        r->next->previous = r->previous;
    }
    if (r->own != NULL) {
        nl_rpc_channel_free(r->own);
    }
    nl_rpc_message_free(r->held);
    uv_close((uv_handle_t *)&r->timer, on_request_closed);
    r->done(r->user, error, reply);
}

static bool may_repeat(const struct nl_client_request *r, const struct nl_client_error *error) {
    bool safe = r->call.repeat != NL_CLIENT_ONCE || error->outcome == NL_CLIENT_FAILED;
    bool known_again = error->code != NL_RPC_DEADLINE_EXCEEDED || r->call.repeat != NL_CLIENT_ONCE;
    return nl_client_is_transient(error->code) && safe && known_again && !r->stopping &&
           r->call.only == NULL && nl_clock_mono_ms() < r->deadline_ms;
}

static void on_timer(uv_timer_t *timer);

// Too much at once: nothing was done, so it is safe to wait as told, and ask the same node.
static bool wait_as_told(struct nl_client_request *r, const struct nl_client_error *error) {
    if (error->retry_ms == 0 || nl_client_retry(error, false) != NL_RETRY_SAME_NODE ||
        error->outcome != NL_CLIENT_FAILED || r->stopping ||
        nl_clock_mono_ms() + error->retry_ms >= r->deadline_ms) {
        return false;
    }
    uv_timer_start(&r->timer, on_timer, error->retry_ms, 0);
    return true;
}

// After a failed try: the next node at once; after all of them, a pause. False: give up.
static bool again(struct nl_client_request *r, const struct nl_client_error *error) {
    if (!may_repeat(r, error)) {
        return false;
    }
    uint64_t pause = 0;
    if (r->call.remarks && !r->remarked && !error->unreachable) {
        nl_client_remark(error, r->deadline_ms - nl_clock_mono_ms());
        r->remarked = true;
    }
    r->reached |= !error->unreachable;
    nl_client_next(r->client, r->address);
    r->client->should_remember |= nl_clock_mono_ms() - r->started_ms >= NL_CLIENT_RACE_MS;
    if (++r->tries >= r->client->n_nodes) {
        uint64_t now = nl_clock_mono_ms();
        uint64_t spent = now - r->started_ms;
        if (r->backoff_ms == BACKOFF_MS) {
            r->first_round_ms = spent;
        }
        // One slow handshake can use up the grace. The nodes may only be busy, so such a round is
        // repeated while another one fits.
        bool repeats = r->first_round_ms >= SLOW_ROUND_MS &&
                       (spent == r->first_round_ms || spent < CALL_MS) &&
                       now + 2 * r->first_round_ms < r->deadline_ms;
        bool is_starting = now < r->handshake_ms + CONNECT_GRACE_MS && spent < CALL_MS;
        if (!r->reached && spent >= CONNECT_GRACE_MS && !repeats && !is_starting) {
            return false;
        }
        pause = r->backoff_ms;
        if (now + pause >= r->deadline_ms) {
            return false;
        }
        r->backoff_ms = pause * 2 < BACKOFF_MS_MAX ? pause * 2 : BACKOFF_MS_MAX;
        r->tries = 0;
        r->reached = false;
    }
    uv_timer_start(&r->timer, on_timer, pause, 0);
    return true;
}

// Names all nodes that were tried.
static void name_all(const struct nl_client *client, struct nl_client_error *error) {
    int at = snprintf(error->text, sizeof error->text, "can't connect to any node:");
    for (size_t i = 0; i < client->n_nodes && at > 0 && (size_t)at < sizeof error->text; i++) {
        at += snprintf(error->text + at, sizeof error->text - (size_t)at, "%s %s", i > 0 ? "," : "",
                       client->nodes[i].address);
    }
}

// Every node was unreachable in an earlier round, and this try is still connecting.
static bool is_reconnecting(const struct nl_client_request *r) {
    for (size_t i = 0; i < r->client->n_nodes; i++) {
        const struct nl_client_node *node = &r->client->nodes[i];
        if (node->channel != NULL && nl_rpc_channel_is_connected(node->channel)) {
            return false;
        }
    }
    return r->backoff_ms > BACKOFF_MS && *r->answer.text == '\0';
}

// Repeats a call that can still reach its node by another route. Returns false if there is none.
static bool try_another_route(struct nl_client_request *r, struct nl_client_error *error) {
    const struct nl_client_node *node = nl_client_find_node(r->client, r->address);
    bool is_undelivered = r->via != NULL && nl_shared_read_failure(error);
    bool is_rerouted =
        node != NULL && node->rerouted_ms > r->sent_ms && nl_client_is_transient(error->code);
    if ((!is_undelivered && !is_rerouted) || r->stopping || nl_clock_mono_ms() >= r->deadline_ms ||
        (r->call.repeat == NL_CLIENT_ONCE && r->ambiguous)) {
        return false;
    }
    if (!is_rerouted && ++r->tries < FORWARD_TRIES) {
        nl_shared_reconnect(r->client, r->via);
    } else if (!is_rerouted) {
        r->answer = *error;
        r->via = NULL;
        r->is_fallback = true;
    }
    uv_timer_start(&r->timer, on_timer, 0, 0);
    return true;
}

// Getting a new token may have used up the call's time.
static void repeat_with_new_token(struct nl_client_request *r) {
    uint64_t timeout_ms = r->call.timeout_ms;
    if (timeout_ms == 0 || timeout_ms > CALL_MS) {
        timeout_ms = CALL_MS;
    }
    uint64_t deadline_ms = nl_clock_mono_ms() + timeout_ms;
    r->deadline_ms = deadline_ms > r->deadline_ms ? deadline_ms : r->deadline_ms;
    uv_timer_start(&r->timer, on_timer, 0, 0);
}

// The last try of a write gets only the remaining time, so it can expire before the node has
// repeated the cause. The outcome stays unknown.
static void add_earlier_answer(const struct nl_client_error *earlier,
                               struct nl_client_error *error) {
    if (error->code != NL_RPC_DEADLINE_EXCEEDED || error->reason != NL_RPC_REASON_UNREPORTED ||
        earlier->reason == NL_RPC_REASON_UNREPORTED) {
        return;
    }
    size_t len = strlen(error->text);
    nl_text_format(error->text + len, sizeof error->text - len, " (earlier answer: %s)",
                   earlier->text);
}

static void fail(struct nl_client_request *r, const struct nl_rpc_call *call,
                 const struct nl_rpc_status *status) {
    struct nl_client_error error;
    // A refused token means that nothing was done, so any call may be repeated.
    if (!r->stopping && nl_client_token_renewed(r->client, status, r->token_version)) {
        repeat_with_new_token(r);
        return;
    }
    nl_client_read_call(call, status, r->address, r->call.repeat != NL_CLIENT_READ, &error);
    nl_renewal_explain(r->client, &error);
    r->ambiguous |= error.outcome == NL_CLIENT_UNKNOWN;
    // The monitor may have exchanged the token while this try waited at a node without a quorum.
    if (r->token_version != r->client->token_version && !r->stopping &&
        nl_client_is_transient(error.code) && (r->call.repeat != NL_CLIENT_ONCE || !r->ambiguous)) {
        repeat_with_new_token(r);
        return;
    }
    if (try_another_route(r, &error)) {
        return;
    }
    // This call is not repeated, but the next one must not use a proxy's broken connection either.
    struct nl_client_node *node = nl_client_find_node(r->client, r->address);
    if (r->call.only != NULL && node != NULL && error.code == NL_RPC_UNAVAILABLE) {
        nl_shared_reconnect(r->client, node);
    }
    // Of a write it matters more that the last word is missing.
    bool silent = status->code == NL_RPC_DEADLINE_EXCEEDED && r->call.repeat == NL_CLIENT_READ;
    bool mute = error.unreachable || silent;
    bool cut_short = silent && is_reconnecting(r);
    if (!mute) {
        add_earlier_answer(&r->answer, &error);
    }
    if (!mute || (silent && *r->answer.text == '\0')) {
        r->answer = error;
    }
    if (wait_as_told(r, &error) || again(r, &error)) {
        return;
    }
    // The earlier failures to connect, or what a node said, are worth more than that the one asked
    // last is not there, or had no time left.
    if (cut_short) {
        nl_client_not_connected(r->address, &error);
    } else if (mute && *r->answer.text != '\0') {
        error = r->answer;
    }
    // A later "certainly not" does not take back an earlier "maybe", but a refusal that comes
    // from the state machine after it does: the write was looked at and is not there.
    if (r->ambiguous && nl_client_is_transient(error.code)) {
        error.outcome = NL_CLIENT_UNKNOWN;
    }
    if (error.unreachable && r->call.only == NULL && r->client->n_nodes > 1) {
        name_all(r->client, &error);
        size_t len = strlen(error.text);
        if (error.dns_failed) {
            snprintf(error.text + len, sizeof error.text - len, " (%s)", status->message);
        }
    }
    // Without an address there is nobody to ask, and a second look-up may take long.
    if (error.unreachable && !r->stopping && !error.dns_failed && r->via == NULL &&
        !r->is_fallback) {
        nl_tls_reason_add(r->client->target, r->call.only, &error);
    }
    finish(r, &error, NULL);
}

// ---- the version check -----------------------------------------------------
//
// No write is sent to a node that is too old, and no reply of such a node is delivered. A read is
// sent before the check, because its reply usually makes the check unnecessary.

static void on_checked(void *user, const struct nl_client_error *error, ProtobufCMessage *reply);

// A verdict holds for one address, because the others may lead to nodes that a restore abandoned.
static bool needs_check(const struct nl_client_request *r, const char *address) {
    const struct nl_client_node *node = nl_client_find_node(r->client, address);
    bool has_passed = r->has_passed || (node != nullptr && node->is_supported);
    return !has_passed && !nl_version_is_irrelevant(&r->call);
}

static void mark_supported(struct nl_client_request *r, const char *address) {
    struct nl_client_node *node = nl_client_find_node(r->client, address);
    r->has_passed = r->call.only != nullptr;
    if (node != nullptr) {
        node->is_supported = true;
    }
}

// The address of the node that the next try will reach.
static const char *destination(const struct nl_client_request *r) {
    return r->call.only != nullptr ? r->call.only : nl_client_address(r->client);
}

static void start_check(struct nl_client_request *r, bool asks_status) {
    static const Nodelink__V1__WhoAmIRequest WHO = NODELINK__V1__WHO_AM_IREQUEST__INIT;
    static const Nodelink__V1__GetStatusRequest STATUS = NL_BRIEF_STATUS_REQUEST;
    static const struct nl_client_error NO_MEMORY = {.code = NL_RPC_INTERNAL,
                                                     .text = "out of memory"};
    uint64_t now = nl_clock_mono_ms();
    const struct nl_client_call call = {
        .method = asks_status ? "GetStatus" : "WhoAmI",
        .request = asks_status ? &STATUS.base : &WHO.base,
        .stale = true,
        .any_version = true,
        .timeout_ms = r->deadline_ms > now ? r->deadline_ms - now : 1,
        .only = r->call.only,
        .remarks = r->call.remarks && !r->remarked,
        .is_withdrawn = r->ambiguous ? nullptr : r->call.is_withdrawn};
    r->asks_status = asks_status;
    r->is_checking = nl_client_start(r->client, &call, on_checked, r) == NL_OK;
    if (!r->is_checking) {
        finish(r, &NO_MEMORY, nullptr);
    }
}

// The check may have failed over, and then says nothing about the node whose reply is held.
static void resume_after_check(struct nl_client_request *r) {
    ProtobufCMessage *held = r->held;
    r->held = nullptr;
    if (held != nullptr && !needs_check(r, r->address)) {
        finish(r, nullptr, held);
        return;
    }
    nl_rpc_message_free(held);
    uv_timer_start(&r->timer, on_timer, 0, 0);
}

static void fail_check(struct nl_client_request *r, struct nl_client_error error) {
    bool is_mute = error.unreachable || error.code == NL_RPC_DEADLINE_EXCEEDED;
    if (is_mute && *r->answer.text != '\0') {
        error = r->answer;
    }
    error.outcome = r->ambiguous ? NL_CLIENT_UNKNOWN : NL_CLIENT_FAILED;
    finish(r, &error, nullptr);
}

// WhoAmI is asked first, because it is cheap and covers all nodes. The first release lacks it. A
// server without GetStatus is no node of any release, and is left to answer the call itself.
static void on_checked(void *user, const struct nl_client_error *error, ProtobufCMessage *reply) {
    struct nl_client_request *r = user;
    const char *address = error != nullptr ? error->address : r->client->answered;
    address = r->call.only != nullptr ? r->call.only : address;
    struct nl_client_error refusal;
    bool is_proven = reply != nullptr && nl_version_is_proven(reply);
    r->is_checking = false;
    if (r->stopping) {
        fail_check(r, CANCELLED);
    } else if (error != nullptr && error->code != NL_RPC_UNIMPLEMENTED) {
        fail_check(r, *error);
    } else if (!is_proven && !r->asks_status) {
        r->feature_version =
            reply != nullptr ? ((const Nodelink__V1__WhoAmIReply *)reply)->feature_version : 0;
        start_check(r, true);
    } else if (is_proven || reply == nullptr ||
               nl_version_accepts((const void *)reply, r->feature_version, address, &refusal)) {
        mark_supported(r, address);
        resume_after_check(r);
    } else {
        fail_check(r, refusal);
    }
    nl_rpc_message_free(reply);
}

// ---- tries -----------------------------------------------------------------

static void on_reply(void *user, const struct nl_rpc_status *status, ProtobufCMessage *reply) {
    struct nl_client_request *r = user;
    const struct nl_rpc_call *call = r->rpc_call;
    status = nl_client_incarnation_check(r->client->incarnation, r->address, call, status);
    r->rpc_call = NULL;
    uv_timer_stop(&r->timer);
    if (status->code != NL_RPC_OK || reply == NULL) {
        fail(r, call, status);
        return;
    }
    struct nl_client_node *node = nl_client_find_node(r->client, r->address);
    if (node != NULL && r->via == NULL &&
        reply->descriptor == &nodelink__v1__get_status_reply__descriptor) {
        nl_shared_learn(node, (const Nodelink__V1__GetStatusReply *)reply);
    }
    Nodelink__V1__ReplyHeader **header = nl_message_field(reply, "header");
    if (header != NULL && *header != NULL) {
        nl_client_saw_header(r->client, r->via != NULL ? r->call.only : r->address, *header);
    }
    snprintf(r->client->answered, sizeof r->client->answered, "%s", r->address);
    r->client->target_answered |= nl_client_target_has(r->client->target, r->address);
    if (r->call.ret_doubt != NULL) {
        *r->call.ret_doubt = r->ambiguous;
    }
    const char *address = r->call.only != NULL ? r->call.only : r->address;
    if (nl_version_is_proven(reply)) {
        mark_supported(r, address);
    } else if (r->call.repeat == NL_CLIENT_READ && needs_check(r, address)) {
        r->held = reply;
        start_check(r, false);
        return;
    }
    finish(r, NULL, reply);
}

// Hosts that were given up swallow what is sent to them: the learned nodes get their turn in time.
static uint64_t try_ms(const struct nl_client_request *r, uint64_t left_ms) {
    const struct nl_client *client = r->client;
    bool others = r->call.only == NULL && client->n_nodes > 1;
    if (!others || r->call.repeat == NL_CLIENT_ONCE) {
        return left_ms;
    }
    bool learned = client->n_nodes > client->target->n_addresses;
    uint64_t share_ms = learned ? left_ms / (client->n_nodes - r->tries) : left_ms;
    return share_ms > TRY_MS ? TRY_MS : share_ms > 0 ? share_ms : 1;
}

static struct nl_rpc_channel *channel_of(struct nl_client_request *r) {
    struct nl_client *client = r->client;
    const char *address = destination(r);
    struct nl_client_node *node = r->via != NULL ? r->via : nl_client_find_node(client, address);
    snprintf(r->address, sizeof r->address, "%s", node != NULL ? node->address : address);
    if (node != NULL &&
        (r->call.only == NULL || node->channel != NULL || nl_shared_is_possible(client, node))) {
        return nl_client_node_channel(client, node);
    }
    if (r->own == NULL) {
        r->own = nl_client_open_channel(client, address);
    }
    return r->own;
}

struct forward_metadata {
    struct nl_rpc_metadata list[NL_CLIENT_METADATA_MAX + 1];
    char id[24];
};

static void address_to_node(const struct nl_client_request *r, const struct nl_rpc_metadata *from,
                            struct forward_metadata *ret) {
    struct nl_rpc_metadata *next = ret->list;
    snprintf(ret->id, sizeof ret->id, "%" PRIu64, r->node_id);
    *next++ = (struct nl_rpc_metadata){NL_METADATA_TO_NODE, ret->id};
    while (from != NULL && from->key != NULL) {
        *next++ = *from++;
    }
}

// Nodes behind a shared address are often behind a firewall that drops packets.
static void on_fallback_timer(uv_timer_t *timer) {
    static const char TEXT[] = "failed to connect in time";
    struct nl_client_request *r = timer->data;
    if (!nl_rpc_channel_is_connected(channel_of(r)) && !nl_connect_is_established(r->address)) {
        nl_rpc_call_withdraw(r->rpc_call, TEXT);
    }
}

// Sends a copy of the request with its read options completed. A call for one node gets no
// min_index, because its purpose is to see that node's own state.
static int send_request(struct nl_client_request *r, struct nl_rpc_channel *channel,
                        const struct nl_rpc_call_options *options) {
    const ProtobufCServiceDescriptor *service =
        r->call.service != NULL ? r->call.service : &nodelink__v1__control_service__descriptor;
    Nodelink__V1__ReadOptions read = NODELINK__V1__READ_OPTIONS__INIT;
    ProtobufCMessage *request = nl_message_shallow_copy(r->call.request);
    if (request == NULL) {
        return NL_ENOMEM;
    }
    Nodelink__V1__ReadOptions **field = nl_message_field(request, "read");
    if (field != NULL) {
        read.stale = r->call.stale || (*field != NULL && (*field)->stale);
        read.min_index = r->call.only == NULL ? r->client->index : 0;
        *field = &read;
    }
    int rc =
        nl_rpc_unary(channel, service, r->call.method, options, request, on_reply, r, &r->rpc_call);
    free(request);
    return rc;
}

static int send_try(struct nl_client_request *r) {
    struct nl_client *client = r->client;
    uint64_t now = nl_clock_mono_ms();
    struct nl_rpc_channel *channel = channel_of(r);
    r->token_version = client->token_version;
    r->sent_ms = now;
    struct nl_rpc_call_options options = {
        .metadata = nl_client_metadata(client),
        .timeout_ms = try_ms(r, r->deadline_ms > now ? r->deadline_ms - now : 1),
    };
    if (channel == NULL) {
        return NL_ENOMEM;
    }
    struct nl_client_node *node = nl_client_find_node(client, r->address);
    const struct nl_monitor_rules rules = {.repeat = r->call.repeat,
                                           .stays = r->call.only != NULL || client->n_nodes == 1,
                                           .quick = strcmp(r->call.method, "GetStatus") == 0};
    bool can_move = node != NULL && (!rules.stays || nl_shared_is_possible(client, node));
    options.withdrawable = (r->is_fallback || r->call.repeat != NL_CLIENT_READ) &&
                           !nl_rpc_channel_is_connected(channel);
    struct forward_metadata forward = {0};
    if (r->via != NULL) {
        address_to_node(r, options.metadata, &forward);
        options.metadata = forward.list;
    }
    int rc = send_request(r, channel, &options);
    if (rc == NL_OK && can_move) {
        nl_monitor_add(client, node, r->rpc_call, &rules);
    }
    if (rc == NL_OK && r->is_fallback) {
        uv_timer_start(&r->timer, on_fallback_timer, FALLBACK_CONNECT_MS, 0);
    }
    return rc;
}

// A starting node accepts connections before it has read its data. After a refusal, gRPC fails each
// call at once until a handshake succeeds, so only the socket shows that the node is back.
static void note_handshake(struct nl_client_request *r) {
    const struct nl_client_node *node = &r->client->nodes[r->client->current];
    bool is_retry = r->backoff_ms > BACKOFF_MS;
    if (is_retry && nl_connect_is_unanswered(node->address)) {
        r->handshake_ms = nl_clock_mono_ms();
    }
}

static void on_timer(uv_timer_t *timer) {
    static const struct nl_client_error WITHDRAWN = {
        .code = NL_RPC_CANCELLED, .text = "interrupted before the cluster accepted it"};
    struct nl_client_request *r = timer->data;
    if (r->call.is_withdrawn != NULL && r->call.is_withdrawn() && !r->ambiguous) {
        finish(r, &WITHDRAWN, NULL);
        return;
    }
    // The nodes report each other's addresses, which the user has never approved.
    struct nl_client_error refusal;
    const char *address = r->via != NULL ? r->via->address : destination(r);
    if (!nl_client_may_contact(r->client->target, address, &refusal)) {
        refusal.outcome = r->ambiguous ? NL_CLIENT_UNKNOWN : NL_CLIENT_FAILED;
        finish(r, &refusal, NULL);
        return;
    }
    if (r->call.repeat != NL_CLIENT_READ && needs_check(r, destination(r))) {
        start_check(r, false);
        return;
    }
    note_handshake(r);
    int rc = send_try(r);
    if (rc != NL_OK) {
        struct nl_rpc_status status = {
            NL_RPC_INTERNAL, rc == NL_ETOOBIG
                                 ? "the request is larger than 4 MiB; split it into smaller ones"
                                 : nl_strerror(rc)};
        struct nl_client_error error;
        nl_client_read_status(&status, r->address, false, &error);
        finish(r, &error, NULL);
    }
}

int nl_client_start(struct nl_client *client, const struct nl_client_call *call, nl_client_cb done,
                    void *user) {
    struct nl_client_request *r = calloc(1, sizeof *r);
    if (r == NULL) {
        return NL_ENOMEM;
    }
    uint64_t now = nl_clock_mono_ms();
    *r = (struct nl_client_request){.client = client, .call = *call, .done = done, .user = user};
    r->started_ms = now;
    r->deadline_ms = now + (call->timeout_ms != 0 ? call->timeout_ms : CALL_MS);
    r->backoff_ms = BACKOFF_MS;
    r->via = call->only != NULL ? nl_shared_route(client, call->only, &r->node_id) : NULL;
    r->next = client->requests;
    if (r->next != NULL) {
        r->next->previous = r;
    }
    client->requests = r;
    uv_timer_init(&client->loop, &r->timer);
    r->timer.data = r;
    if (call->delay_ms > 0 || !call->at_once || send_try(r) != NL_OK) {
        uv_timer_start(&r->timer, on_timer, call->delay_ms, 0);
    }
    return NL_OK;
}

static void cancel_request(struct nl_client_request *r) {
    r->stopping = true;
    if (r->is_checking) {
        nl_client_cancel(r->client, r);
    } else if (r->rpc_call != NULL) {
        nl_rpc_call_cancel(r->rpc_call);
    } else {
        finish(r, &CANCELLED, NULL);
    }
}

void nl_client_cancel(struct nl_client *client, const void *user) {
    struct nl_client_request *next = NULL;
    for (struct nl_client_request *r = client->requests; r != NULL; r = next) {
        next = r->next;
        if (r->user == user) {
            cancel_request(r);
        }
    }
}

void nl_client_stop_requests(struct nl_client *client) {
    struct nl_client_request *next = NULL;
    for (struct nl_client_request *r = client->requests; r != NULL; r = next) {
        next = r->next;
        // A check is cancelled through its request, which comes later in the list and ends with it.
        if (r->done != on_checked) {
            cancel_request(r);
        }
    }
    while (client->requests != NULL) {
        uv_run(&client->loop, UV_RUN_ONCE);
    }
}

struct waiting {
    bool over;
    bool ok;
    ProtobufCMessage *reply;
    struct nl_client_error error;
};

static void on_waited(void *user, const struct nl_client_error *error, ProtobufCMessage *reply) {
    struct waiting *w = user;
    w->over = true;
    w->ok = error == NULL;
    w->reply = reply;
    if (error != NULL) {
        w->error = *error;
    }
}

bool nl_client_wait(struct nl_client *client, const struct nl_client_call *call,
                    ProtobufCMessage **ret_reply, struct nl_client_error *ret_error) {
    struct waiting w = {0};
    if (nl_client_start(client, call, on_waited, &w) != NL_OK) {
        *ret_error = (struct nl_client_error){.code = NL_RPC_INTERNAL, .text = "out of memory"};
        return false;
    }
    while (!w.over) {
        uv_run(&client->loop, UV_RUN_ONCE);
    }
    if (w.ok) {
        *ret_reply = w.reply;
    } else {
        *ret_error = w.error;
    }
    return w.ok;
}
