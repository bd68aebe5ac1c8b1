// Delivers posted input to the node that serves the writer's event stream.
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "server/control/control.h"
#include "server/http/call.h"
#include "server/http/input_stream.h"

enum { DATA_BYTES_MAX = 256 * 1024, NUMBER_SIZE = 21, FORWARDS_MAX = 256 };
enum { FORWARD_MS = 8000 };    // less than the web UI waits
enum { UNREACHED_MS = 5000 };  // a node that has been silent for this long is not asked

typedef Nodelink__V1__PostedInput Input;
typedef Nodelink__V1__PostedInputReply Reply;

// ---- replies -----------------------------------------------------------------

static void send_accepted(struct nl_http_request *request, const Reply *reply) {
    char text[96];
    int n = snprintf(text, sizeof text, "{\"taken\":%" PRIu64 ",\"limit\":%" PRIu64 "}",
                     reply->taken, reply->limit);
    nl_http_reply(request, 200, "application/json", text, (size_t)n);
}

static void send_not_found(struct nl_http_request *request) {
    nl_http_fail(request, 404, "NOT_FOUND", "first open /v1/tasks/{id}/events?writer=NAME",
                 "no writer with this name is attached to the task");
}

static void send_not_accepting(struct nl_http_request *request) {
    nl_http_fail(request, 503, "UNAVAILABLE", "send it again after the next `input` event",
                 "failed: the task is not accepting input now");
}

// ---- the other nodes ---------------------------------------------------------

struct forward {
    struct nl_server *server;
    struct nl_http_request *request;  // a reference
    unsigned pending;
    bool accepted, not_accepting, unreached;
};

static void release_forward(struct forward *f) {
    if (--f->pending > 0) {
        return;
    }
    if (f->accepted) {
        // The response has been sent.
    } else if (f->not_accepting) {
        send_not_accepting(f->request);
    } else if (f->unreached) {
        nl_http_fail(f->request, 503, "UNAVAILABLE", "send it again with the same offset",
                     "unknown: node %s cannot reach the node that serves the writer's events",
                     f->server->settings->node_name);
    } else {
        send_not_found(f->request);
    }
    nl_http_request_unref(f->request);
    f->server->control->operations--;
    f->server->forwarded_inputs--;
    free(f);
}

static void on_peer_reply(void *user, const struct nl_rpc_status *status, ProtobufCMessage *reply) {
    struct forward *f = user;
    if (reply != NULL && !f->accepted) {
        f->accepted = true;
        send_accepted(f->request, (const Reply *)reply);
    } else if (status->code == NL_RPC_ABORTED) {
        f->not_accepting = true;
    } else if (status->code != NL_RPC_NOT_FOUND) {
        f->unreached = true;
    }
    nl_rpc_message_free(reply);
    release_forward(f);
}

static void ask_peer(struct forward *f, uint64_t node, const Input *input) {
    struct nl_cluster *cluster = f->server->cluster;
    struct nl_rpc_channel *channel = nl_cluster_peer_channel(cluster, node);
    const struct nl_rpc_call_options options = {.metadata = nl_cluster_peer_metadata(cluster),
                                                .timeout_ms = FORWARD_MS};
    f->pending++;
    if (channel == NULL ||
        nl_rpc_unary(channel, &nodelink__v1__peer_service__descriptor, "PostInput", &options,
                     &input->base, on_peer_reply, f, NULL) != NL_OK) {
        f->pending--;
        f->unreached = true;
    }
}

// Sends the input to `node`, or to all other nodes if it is 0. Duplicates are harmless, because the
// agent accepts each offset once.
static void forward_input(struct nl_http_request *request, struct nl_server *server, uint64_t node,
                          const Input *input) {
    if (server->forwarded_inputs >= FORWARDS_MAX) {
        char text[128];
        snprintf(text, sizeof text,
                 "failed: this node has reached its limit of %d input requests that it forwards to "
                 "other nodes; try again",
                 FORWARDS_MAX);
        nl_http_fail_status(request, &(struct nl_rpc_status){NL_RPC_RESOURCE_EXHAUSTED, text});
        return;
    }
    struct forward *f = malloc(sizeof *f);
    if (f == NULL) {
        nl_http_no_memory(request);
        return;
    }
    *f = (struct forward){.server = server, .request = request, .pending = 1};
    nl_http_request_ref(request);
    server->control->operations++;
    server->forwarded_inputs++;
    const struct nl_cluster_peer_status *peer;
    for (uint64_t id = 0; (peer = nl_cluster_peer_next(server->cluster, id)) != NULL;) {
        id = peer->id;
        if (id == nl_cluster_id(server->cluster) || (node != 0 && id != node)) {
            continue;
        }
        if (peer->unreached_ms >= UNREACHED_MS) {
            f->unreached = true;
        } else {
            ask_peer(f, id, input);
        }
    }
    release_forward(f);
}

void nl_peer_post_input(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    const struct nl_server *server = user;
    Reply reply = NODELINK__V1__POSTED_INPUT_REPLY__INIT;
    enum nl_rpc_code code = NL_RPC_NOT_FOUND;
    if (server->cluster != NULL) {
        code = nl_input_stream_post(user, (const Input *)message, &reply);
    }
    nl_rpc_message_free(message);
    if (code == NL_RPC_OK) {
        nl_rpc_call_reply(call, &reply.base);
    } else {
        // UNAVAILABLE would look like a failed connection.
        nl_rpc_call_finish(call, code == NL_RPC_UNAVAILABLE ? NL_RPC_ABORTED : code, "");
    }
}

// ---- the request -------------------------------------------------------------

static bool parse_input_request(struct nl_http_request *request, Nodelink__V1__InputData *data,
                                Nodelink__V1__TerminalSize *size) {
    const struct nl_query params[] = {NL_QUERY_OTHER("writer"),
                                      NL_QUERY_OTHER("attachment"),
                                      NL_QUERY("offset", &data->offset),
                                      NL_QUERY("end", &data->end),
                                      NL_QUERY("output_limit", &data->output_limit),
                                      NL_QUERY("columns", &size->columns),
                                      NL_QUERY("rows", &size->rows),
                                      NL_QUERY("size", &size->count),
                                      NL_QUERY("redraw", &size->redraw),
                                      {0}};
    size_t len;
    const char *bytes = nl_http_request_body(request, &len);
    if (!nl_http_query(request, params)) {
        return false;
    }
    if (len > DATA_BYTES_MAX || size->columns > UINT16_MAX || size->rows > UINT16_MAX) {
        nl_http_refuse(request, len > DATA_BYTES_MAX ? "at most 256 KiB at a time"
                                                     : "columns and rows: at most 65535");
        return false;
    }
    data->data = (ProtobufCBinaryData){len, (uint8_t *)(uintptr_t)bytes};
    data->size = size->columns > 0 && size->rows > 0 ? size : NULL;
    return true;
}

// Parses ?attachment=NODE-NUMBER. The results stay 0 if it is absent.
static bool parse_attachment(struct nl_http_request *request, uint64_t *ret_node,
                             uint64_t *ret_number) {
    const char *text = nl_http_request_query(request, "attachment");
    char node[NUMBER_SIZE];
    if (text == NULL) {
        return true;
    }
    size_t len = strcspn(text, "-");
    snprintf(node, sizeof node, "%.*s", (int)len, text);
    if (len < sizeof node && text[len] == '-' && nl_parse_u64(node, ret_node) == NL_OK &&
        nl_parse_u64(text + len + 1, ret_number) == NL_OK && *ret_node != 0) {
        return true;
    }
    nl_http_refuse(request, "attachment: '%.64s' is not a value from an `input` event", text);
    return false;
}

void nl_http_task_input(struct nl_http_request *request, void *user) {
    struct nl_server *server = user;
    Input input = NODELINK__V1__POSTED_INPUT__INIT;
    Reply reply = NODELINK__V1__POSTED_INPUT_REPLY__INIT;
    Nodelink__V1__InputData data = NODELINK__V1__INPUT_DATA__INIT;
    Nodelink__V1__TerminalSize size = NODELINK__V1__TERMINAL_SIZE__INIT;
    uint64_t node = 0;
    if (!parse_input_request(request, &data, &size) ||
        !parse_attachment(request, &node, &input.attachment)) {
        return;
    }
    input.token = nl_message_text(nl_http_token(request));
    input.task_id = nl_message_text(nl_http_request_param(request, 0));
    input.writer = nl_message_text(nl_http_request_query(request, "writer"));
    input.data = &data;
    enum nl_rpc_code code = NL_RPC_NOT_FOUND;
    if (node == 0 || node == nl_cluster_id(server->cluster)) {
        code = nl_input_stream_post(server, &input, &reply);
    }
    if (code == NL_RPC_OK) {
        send_accepted(request, &reply);
    } else if (code == NL_RPC_UNAVAILABLE) {
        send_not_accepting(request);
    } else {
        forward_input(request, server, node, &input);
    }
}
