#include "server/node/forward.h"

#include <inttypes.h>
#include <nodelink/v1/control.pb-c.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/value.h"
#include "common/proto/forward.h"
#include "common/proto/names.h"
#include "common/rpc/reason.h"
#include "common/rpc/relay.h"

enum {
    CALLS_MAX = 256,
    NODES_MAX = 2 * NL_CLUSTER_MEMBERS_MAX,  // the members, and those removed most recently
    HEARD_LATELY_MS = 2000,
    UNREACHED_MS = 5000,
    REMOVED_TIMEOUT_MS = 1500,
    METADATA_MAX = 10,
};

struct destination {
    uint64_t id;
    char name[NL_STATE_ID_MAX + 1], address[272];
};

struct nl_forwarder {
    struct nl_server *server;
    struct destination nodes[NODES_MAX];
    size_t calls;
};

struct forwarded {
    struct nl_forwarder *forwarder;
    struct nl_server *server;
    struct nl_rpc_call *call;  // the client's; a reference
    struct nl_rpc_call *peer_call;
    struct destination to;
    struct nl_rpc_channel *own;  // to a removed node; otherwise NULL
};

struct nl_forwarder *nl_forwarder_new(struct nl_server *server) {
    struct nl_forwarder *forwarder = calloc(1, sizeof *forwarder);
    if (forwarder != NULL) {
        forwarder->server = server;
    }
    return forwarder;
}

bool nl_forwarder_idle(const struct nl_forwarder *forwarder) {
    return forwarder->calls == 0;
}

void nl_forwarder_free(struct nl_forwarder *forwarder) {
    free(forwarder);
}

__attribute__((format(printf, 3, 4))) static void fail(struct nl_rpc_call *call,
                                                       enum nl_rpc_code code, const char *fmt,
                                                       ...) {
    char text[1024];
    va_list args;
    va_start(args, fmt);
    nl_text_vformat(text, sizeof text, fmt, args);
    va_end(args);
    nl_rpc_call_finish(call, code, text);
}

// ---- nodes -----------------------------------------------------------------

static const struct nl_cluster_peer_status *find_member(struct nl_server *server, uint64_t id) {
    const struct nl_cluster_peer_status *peer = nl_cluster_peer_next(server->cluster, id - 1);
    return peer != NULL && peer->id == id ? peer : NULL;
}

static struct destination *find_node(struct nl_forwarder *forwarder, uint64_t id) {
    for (size_t i = 0; i < NODES_MAX; i++) {
        if (forwarder->nodes[i].id == id) {
            return &forwarder->nodes[i];
        }
    }
    return NULL;
}

// Moves each member to the front of the list, so the node that was removed first drops out.
void nl_forward_remember_members(struct nl_forwarder *forwarder) {
    const struct nl_server *server = forwarder->server;
    struct destination *nodes = forwarder->nodes;
    const struct nl_cluster_peer_status *peer = nl_cluster_peer_next(server->cluster, 0);
    for (; peer != NULL; peer = nl_cluster_peer_next(server->cluster, peer->id)) {
        const struct destination *known = find_node(forwarder, peer->id);
        size_t before = known != NULL ? (size_t)(known - nodes) : NODES_MAX - 1;
        memmove(nodes + 1, nodes, before * sizeof *nodes);
        nodes[0].id = peer->id;
        snprintf(nodes[0].name, sizeof nodes[0].name, "%s", peer->name);
        snprintf(nodes[0].address, sizeof nodes[0].address, "%s", peer->grpc_address);
    }
}

// ---- the named node's side -------------------------------------------------

bool nl_forward_accept(const struct nl_server *server, struct nl_rpc_call *call) {
    const char *client = nl_rpc_call_metadata(call, NL_METADATA_FORWARDED_FOR);
    if (client == NULL) {
        return true;
    }
    if (!nl_cluster_authorize_peer(server->cluster, call)) {
        return false;
    }
    if (nl_rpc_call_set_peer(call, client) != NL_OK) {
        fail(call, NL_RPC_RESOURCE_EXHAUSTED, "failed: this node is out of memory");
        return false;
    }
    return true;
}

// ---- the first node's side -------------------------------------------------

static void report_failure(const struct forwarded *f, enum nl_rpc_reason reason, bool was_sent,
                           const char *why) {
    nl_rpc_call_set_reason(f->call, reason);
    fail(f->call, NL_RPC_UNAVAILABLE, "%s: node %s could not forward the request to node %s: %s %s",
         was_sent ? "unknown" : "failed", f->server->settings->node_name, f->to.name, why,
         f->to.address);
}

// The client must not mistake an error between the nodes for an error of its own connection.
static void relay_error(const struct forwarded *f, const struct nl_rpc_status *status) {
    const char *text = status->message;
    enum nl_rpc_reason reason = nl_rpc_call_reason(f->peer_call, status);
    bool is_from_node =
        nl_text_starts_with(text, "failed: ") || nl_text_starts_with(text, "unknown: ");
    bool is_lost = status->code == NL_RPC_UNAVAILABLE || status->code == NL_RPC_CANCELLED;
    if (reason == NL_RPC_REASON_PEER_REFUSED) {
        report_failure(f, NL_RPC_REASON_FORWARD_FAILED, false,
                       "this node's cluster secret or certificate was rejected by");
    } else if (reason == NL_RPC_REASON_NOT_CONNECTED || reason == NL_RPC_REASON_DNS_FAILED) {
        report_failure(f, NL_RPC_REASON_FORWARD_UNREACHABLE, false, "can't connect to");
    } else if (!is_from_node && (is_lost || status->code == NL_RPC_DEADLINE_EXCEEDED)) {
        report_failure(f, NL_RPC_REASON_FORWARD_FAILED, true, "no answer from");
    } else {
        nl_rpc_call_set_reason(f->call, reason);
        nl_rpc_call_finish(f->call, status->code, text);
    }
}

static void on_reply(void *user, const struct nl_rpc_status *status, ProtobufCMessage *reply) {
    struct forwarded *f = user;
    if (reply != NULL) {
        nl_rpc_call_reply(f->call, reply);
    } else {
        nl_rpc_call_set_retry(f->call, nl_rpc_call_retry_ms(f->peer_call));
        relay_error(f, status);
    }
    nl_rpc_message_free(reply);
    nl_rpc_channel_free(f->own);
    nl_rpc_call_unref(f->call);
    f->forwarder->calls--;
    free(f);
}

static void fill_metadata(const struct forwarded *f, struct nl_rpc_metadata ret[METADATA_MAX]) {
    static const char *const COPIED[] = {NL_METADATA_AUTHORIZATION, NL_METADATA_TO_NODE,
                                         NL_METADATA_REQUEST_ID, NL_METADATA_TRACEPARENT,
                                         NL_METADATA_TRACESTATE};
    const struct nl_rpc_metadata *credential = nl_cluster_peer_metadata(f->server->cluster);
    *ret++ = (struct nl_rpc_metadata){NL_METADATA_FORWARDED_FOR, nl_rpc_call_peer(f->call)};
    for (; credential->key != NULL; credential++) {
        *ret++ = *credential;
    }
    for (size_t i = 0; i < sizeof COPIED / sizeof COPIED[0]; i++) {
        const char *value = nl_rpc_call_metadata(f->call, COPIED[i]);
        if (value != NULL) {
            *ret++ = (struct nl_rpc_metadata){COPIED[i], value};
        }
    }
    *ret = (struct nl_rpc_metadata){NULL, NULL};
}

static struct nl_rpc_channel *open_own_channel(struct forwarded *f) {
    const struct nl_settings *s = f->server->settings;
    const struct nl_rpc_tls tls = {
        .ca_file = s->tls_ca_file, .cert_file = s->tls_cert_file, .key_file = s->tls_key_file};
    const struct nl_rpc_channel_options options = {.tls = s->tls_cert_file != NULL ? &tls : NULL};
    (void)nl_rpc_channel_new(f->server->rpc, f->to.address, &options, &f->own);
    return f->own;
}

// `member` is NULL for a removed node.
static int send_request(struct forwarded *f, const struct nl_cluster_peer_status *member,
                        const ProtobufCMessage *request, uint64_t timeout_ms) {
    struct nl_rpc_metadata metadata[METADATA_MAX];
    struct nl_rpc_call_options options = {.metadata = metadata, .timeout_ms = timeout_ms};
    // A node that has just returned is up before the channel has reconnected.
    options.wait_for_ready =
        member != NULL && !member->gone && member->last_seen_ms <= HEARD_LATELY_MS;
    if (member == NULL && options.timeout_ms > REMOVED_TIMEOUT_MS) {
        options.timeout_ms = REMOVED_TIMEOUT_MS;
    }
    struct nl_rpc_channel *channel = member != NULL
                                         ? nl_cluster_peer_channel(f->server->cluster, f->to.id)
                                         : open_own_channel(f);
    if (channel == NULL) {
        return NL_ENOMEM;
    }
    fill_metadata(f, metadata);
    options.withdrawable = !nl_rpc_channel_is_connected(channel);
    return nl_rpc_unary(channel, &nodelink__v1__control_service__descriptor,
                        basename(nl_rpc_call_method(f->call)), &options, request, on_reply, f,
                        &f->peer_call);
}

static bool is_known_to_be_silent(const struct nl_cluster_peer_status *member) {
    return member->unreached_ms >= UNREACHED_MS || (member->gone && member->unreached_ms > 0);
}

static void start_forwarding(struct nl_forwarder *forwarder, uint64_t id, struct nl_rpc_call *call,
                             const ProtobufCMessage *request, uint64_t timeout_ms) {
    struct nl_server *server = forwarder->server;
    const struct destination *to = find_node(forwarder, id);
    const struct nl_cluster_peer_status *member = find_member(server, id);
    if (to == NULL ||
        (member == NULL && strcmp(basename(nl_rpc_call_method(call)), "GetStatus") != 0)) {
        nl_rpc_call_set_reason(call, NL_RPC_REASON_FORWARD_FAILED);
        fail(call, NL_RPC_UNAVAILABLE,
             "failed: node %s could not forward the request: no member has the ID %" PRIu64
             "; nodelink node list shows the members",
             server->settings->node_name, id);
        return;
    }
    const struct forwarded wanted = {
        .server = server, .forwarder = forwarder, .call = call, .to = *to};
    if (member != NULL && is_known_to_be_silent(member)) {
        report_failure(&wanted, NL_RPC_REASON_FORWARD_FAILED, false, "no answer from");
        return;
    }
    struct forwarded *f = forwarder->calls < CALLS_MAX ? malloc(sizeof *f) : NULL;
    if (f != NULL) {
        *f = wanted;
    }
    if (f != NULL && send_request(f, member, request, timeout_ms) == NL_OK) {
        nl_rpc_call_ref(call);
        forwarder->calls++;
        return;
    }
    nl_rpc_channel_free(f != NULL ? f->own : NULL);
    free(f);
    nl_figures_reject(&server->figures, NL_REJECT_QUEUE_FULL);
    fail(call, NL_RPC_RESOURCE_EXHAUSTED,
         "failed: node %s has no room for another forwarded request (at most %d at a "
         "time); try again",
         server->settings->node_name, CALLS_MAX);
}

static bool is_unary(const struct nl_server *server, const struct nl_rpc_call *call) {
    const struct nl_rpc_method *method = server->control_service->methods;
    while (method->name != NULL && strcmp(method->name, basename(nl_rpc_call_method(call))) != 0) {
        method++;
    }
    return method->kind == NL_RPC_UNARY;
}

// Returns 0 if the metadata is not a valid ID.
static uint64_t parse_destination(const struct nl_rpc_call *call) {
    uint64_t id = 0;
    return nl_parse_u64(nl_rpc_call_metadata(call, NL_METADATA_TO_NODE), &id) == NL_OK ? id : 0;
}

bool nl_forward_is_wanted(const struct nl_server *server, const struct nl_rpc_call *call) {
    return nl_rpc_call_metadata(call, NL_METADATA_TO_NODE) != NULL &&
           parse_destination(call) != nl_cluster_id(server->cluster);
}

void nl_forward_call(struct nl_forwarder *forwarder, struct nl_rpc_call *call,
                     ProtobufCMessage *request, uint64_t timeout_ms) {
    const struct nl_server *server = forwarder->server;
    uint64_t id = parse_destination(call);
    if (id == 0) {
        fail(call, NL_RPC_INVALID_ARGUMENT,
             "the metadata " NL_METADATA_TO_NODE " must be a node's numeric ID");
    } else if (!is_unary(server, call)) {
        fail(call, NL_RPC_INVALID_ARGUMENT,
             "streams cannot be forwarded; omit the metadata " NL_METADATA_TO_NODE);
    } else if (nl_rpc_call_metadata(call, NL_METADATA_FORWARDED_FOR) != NULL) {
        // Another node now has the address. Forwarding the call again could make it loop.
        nl_rpc_call_set_reason(call, NL_RPC_REASON_FORWARD_UNREACHABLE);
        fail(call, NL_RPC_UNAVAILABLE,
             "failed: a node could not forward the request: can't connect to node %" PRIu64
             ", because its address leads to node %s",
             id, server->settings->node_name);
    } else {
        start_forwarding(forwarder, id, call, request, timeout_ms);
    }
    nl_rpc_message_free(request);
}
