// The other node sends up to the limit that this one announces.
#include "server/output/remote.h"

#include <stdlib.h>
#include <string.h>

#include <nodelink/v1/peer.pb-c.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/proto/messages.h"
#include "common/proto/output.h"

struct remote_reader {
    struct nl_output_reader base;
    struct nl_rpc_call *call;  // a reference; NULL when it is over
    uint64_t node;
    struct nl_window window;
    uint64_t limit_told;
    Nodelink__V1__OutputAck ack;
    bool ack_due;
};

static void drop_call(struct remote_reader *r) {
    if (r->call != NULL) {
        static const struct nl_rpc_handler nothing;
        nl_rpc_call_set_handler(r->call, &nothing, NULL);
        nl_rpc_call_cancel(r->call);
        nl_rpc_call_unref(r->call);
        r->call = NULL;
    }
}

static void send_progress(struct nl_rpc_call *call, void *user) {
    struct remote_reader *r = user;
    Nodelink__V1__PeerOutputRequest message = NODELINK__V1__PEER_OUTPUT_REQUEST__INIT;
    message.limit = r->window.limit;
    message.ack = r->ack_due ? &r->ack : NULL;
    if (call != NULL && (r->ack_due || message.limit - r->limit_told >= NL_WINDOW_STEP) &&
        nl_rpc_call_send(call, &message.base) == NL_OK) {
        r->limit_told = message.limit;
        r->ack_due = false;
    }
}

static void on_acknowledge(struct nl_output_reader *reader, const uint64_t offset[2]) {
    struct remote_reader *r = NL_CONTAINER(reader, struct remote_reader, base);
    r->ack = nl_output_ack(offset);
    r->ack_due = true;
    send_progress(r->call, r);
}

static void on_credit(struct nl_output_reader *reader, size_t bytes) {
    struct remote_reader *r = NL_CONTAINER(reader, struct remote_reader, base);
    nl_window_advance(&r->window, r->window.done + bytes, nl_clock_mono_ms());
    send_progress(r->call, r);
}

static void on_close(struct nl_output_reader *reader) {
    struct remote_reader *r = NL_CONTAINER(reader, struct remote_reader, base);
    drop_call(r);
    nl_window_close(&r->window);
    nl_output_released(reader);
    free(r);
}

static bool deliver(struct remote_reader *r, enum nl_stream stream, uint64_t offset,
                    ProtobufCBinaryData data) {
    return data.len == 0 || nl_output_deliver(&r->base, stream, offset, data.data, data.len);
}

static void on_message(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    (void)call;
    struct remote_reader *r = user;
    const Nodelink__V1__PeerOutputEvent *event = (const void *)message;
    bool here = deliver(r, NL_STDOUT, event->stdout_offset, event->stdout) &&
                deliver(r, NL_STDERR, event->stderr_offset, event->stderr) &&
                (!event->stdout_closed || nl_output_stdout_closed(&r->base));
    if (here && event->end != NULL) {
        struct nl_output_end e = nl_output_end_of(event->end);
        e.told = true;
        nl_output_finish(&r->base, &e);
    }
    nl_rpc_message_free(message);
}

static void on_closed(struct nl_rpc_call *call, void *user, const struct nl_rpc_status *status) {
    (void)call;
    struct remote_reader *r = user;
    nl_rpc_call_unref(r->call);
    r->call = NULL;
    struct nl_output_end e = {.why = NL_OUTPUT_BROKEN, .message = status->message};
    nl_output_finish(&r->base, &e);
}

static int start(struct remote_reader *r, struct nl_server *server, uint64_t node,
                 const struct nl_output_request *request) {
    static const struct nl_rpc_handler handler = {
        .on_message = on_message, .on_writable = send_progress, .on_closed = on_closed};
    struct nl_rpc_channel *channel = nl_cluster_peer_channel(server->cluster, node);
    if (channel == NULL) {
        return NL_EAGAIN;
    }
    struct nl_rpc_call_options options = {.metadata = nl_cluster_peer_metadata(server->cluster),
                                          .timeout_ms = request->within_ms};
    struct nl_rpc_call *call = NULL;
    int rv = nl_rpc_call_start(channel, &nodelink__v1__peer_service__descriptor, "ReadOutput",
                               &options, &handler, r, &call);
    if (rv != NL_OK) {
        return rv;
    }
    nl_rpc_call_ref(call);
    r->call = call;
    Nodelink__V1__PeerOutputRequest message = NODELINK__V1__PEER_OUTPUT_REQUEST__INIT;
    message.task_id = nl_message_text(request->task_id);
    message.attempt = request->attempt;
    message.stdout_offset = request->offset[0];
    message.stderr_offset = request->offset[1];
    message.now = request->now;
    message.reads_secrets = request->reads_secrets;
    message.report_close = request->report_close;
    r->ack = nl_output_ack(request->acked);
    message.ack = request->acks ? &r->ack : NULL;
    message.limit = r->limit_told = NL_OUTPUT_WINDOW;
    nl_window_open(&r->window, &server->windows, 0, NL_OUTPUT_WINDOW);
    return nl_rpc_call_send(call, &message.base);
}

uint64_t nl_output_remote_node(const struct nl_output_reader *reader) {
    // The base is the first member.
    return reader->close == on_close ? ((const struct remote_reader *)reader)->node : 0;
}

int nl_output_remote_open(struct nl_server *server, uint64_t node,
                          const struct nl_output_request *request, struct nl_output_reader **ret) {
    struct remote_reader *r = calloc(1, sizeof *r);
    if (r == NULL) {
        return NL_ENOMEM;
    }
    r->base = (struct nl_output_reader){
        .credit = on_credit, .acknowledge = on_acknowledge, .close = on_close};
    r->node = node;
    int rv = start(r, server, node, request);
    if (rv != NL_OK) {
        drop_call(r);
        free(r);
        return rv;
    }
    *ret = &r->base;
    return NL_OK;
}
