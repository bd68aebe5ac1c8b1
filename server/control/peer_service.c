#include "server/control/peer_service.h"

#include <stdlib.h>
#include <string.h>

#include <nodelink/v1/peer.pb-c.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "server/control/input.h"
#include "server/control/upload.h"
#include "server/node/abandoned.h"
#include "server/output/chunks.h"
#include "server/output/output.h"

bool nl_peer_authorize(struct nl_rpc_call *call, void *user) {
    struct nl_server *server = user;
    return nl_cluster_authorize_peer(server->cluster, call);
}

static void link_stream(struct nl_rpc_call *call, void *user) {
    struct nl_server *server = user;
    nl_cluster_serve_link(server->cluster, call);
}

static void change_member(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    struct nl_server *server = user;
    if (nl_abandoned_answer(server->abandoned, call)) {
        nl_rpc_message_free(message);
    } else {
        nl_peer_change_member(call, user, message);
    }
}

static void post_input(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    struct nl_server *server = user;
    if (server->post_input != NULL) {
        server->post_input(call, server, message);
        return;
    }
    nl_rpc_message_free(message);
    nl_rpc_call_finish(call, NL_RPC_NOT_FOUND, "this node serves no HTTP");
}

// ---- ReadOutput ------------------------------------------------------------

// Output of a task whose agent's stream is here, on its way to another node.
struct relay {
    struct nl_server *server;
    struct nl_rpc_call *call;         // a reference
    struct nl_output_reader *reader;  // NULL when it has ended
    struct nl_chunks chunks;
    uint64_t sent, limit;  // bytes; limit 0: none
    bool opened;
    bool now;        // as in the request
    bool close_due;  // stdout_closed is to be sent after the chunks
    bool ended;
    struct nl_output_end end;
    char message[256];
};

static bool send_piece(struct relay *r, enum nl_stream stream, uint64_t offset, const uint8_t *data,
                       size_t len) {
    Nodelink__V1__PeerOutputEvent event = NODELINK__V1__PEER_OUTPUT_EVENT__INIT;
    ProtobufCBinaryData bytes = {len, (uint8_t *)(uintptr_t)data};
    if (stream == NL_STDOUT) {
        event.stdout_offset = offset;
        event.stdout = bytes;
    } else {
        event.stderr_offset = offset;
        event.stderr = bytes;
    }
    event.now = r->now;
    if ((r->limit != 0 && r->sent >= r->limit) || nl_rpc_call_send(r->call, &event.base) != NL_OK) {
        return false;
    }
    r->sent += len;
    return true;
}

static bool send_chunks(struct relay *r) {
    while (r->chunks.head != NULL) {
        struct nl_chunk *chunk = r->chunks.head;
        if (!send_piece(r, chunk->stream, chunk->offset, chunk->data, chunk->len)) {
            return false;
        }
        size_t len = chunk->len;
        nl_chunks_pop(&r->chunks);
        if (r->reader != NULL) {
            nl_output_credit(r->reader, len);
        }
    }
    return true;
}

static Nodelink__V1__OutputEnd__Why why_of(enum nl_output_why why) {
    switch (why) {
        case NL_OUTPUT_COMPLETE:
            return NODELINK__V1__OUTPUT_END__WHY__COMPLETE;
        case NL_OUTPUT_NOW:
            return NODELINK__V1__OUTPUT_END__WHY__NOW;
        case NL_OUTPUT_GONE:
            return NODELINK__V1__OUTPUT_END__WHY__GONE;
        case NL_OUTPUT_GAP:
            return NODELINK__V1__OUTPUT_END__WHY__GAP;
        case NL_OUTPUT_BROKEN:
            return NODELINK__V1__OUTPUT_END__WHY__ERROR;
    }
    return NODELINK__V1__OUTPUT_END__WHY__ERROR;
}

static bool send_close(struct relay *r) {
    Nodelink__V1__PeerOutputEvent event = NODELINK__V1__PEER_OUTPUT_EVENT__INIT;
    event.now = r->now;
    event.stdout_closed = true;
    r->close_due = r->close_due && nl_rpc_call_send(r->call, &event.base) == NL_EFULL;
    return !r->close_due;
}

static void flush(struct relay *r) {
    if (!send_chunks(r) || !send_close(r) || !r->ended) {
        return;
    }
    Nodelink__V1__OutputEnd end = NODELINK__V1__OUTPUT_END__INIT;
    Nodelink__V1__PeerOutputEvent event = NODELINK__V1__PEER_OUTPUT_EVENT__INIT;
    end.why = why_of(r->end.why);
    end.stdout_bytes = r->end.total[NL_STDOUT];
    end.stderr_bytes = r->end.total[NL_STDERR];
    end.stdout_base = r->end.base[NL_STDOUT];
    end.stderr_base = r->end.base[NL_STDERR];
    end.message = r->message;
    event.end = &end;
    if (nl_rpc_call_send(r->call, &event.base) != NL_EFULL) {
        nl_rpc_call_finish(r->call, NL_RPC_OK, "");
    }
}

static void on_data(void *user, enum nl_stream stream, uint64_t offset, const uint8_t *data,
                    size_t len) {
    struct relay *r = user;
    // As it came, where nothing waits before it; else copied until there is room.
    if (r->chunks.head == NULL && len <= NL_OUTPUT_CHUNK_MAX &&
        send_piece(r, stream, offset, data, len)) {
        nl_output_credit(r->reader, len);
        return;
    }
    if (nl_chunks_add(&r->chunks, stream, offset, data, len) != NL_OK) {
        nl_output_close(r->reader);
        r->reader = NULL;
        nl_rpc_call_finish(r->call, NL_RPC_RESOURCE_EXHAUSTED, "out of memory");
        return;
    }
    flush(r);
}

static void on_stdout_closed(void *user) {
    struct relay *r = user;
    r->close_due = true;
    flush(r);
}

static void on_end(void *user, const struct nl_output_end *end) {
    struct relay *r = user;
    r->reader = NULL;
    r->ended = true;
    r->end = *end;
    strncpy(r->message, end->message, sizeof r->message - 1);
    if (!nl_text_utf8_ok(r->message, strlen(r->message))) {
        r->message[0] = '\0';  // cut in the middle of a character
    }
    flush(r);
}

static void on_writable(struct nl_rpc_call *call, void *user) {
    (void)call;
    flush(user);
}

static void on_closed(struct nl_rpc_call *call, void *user, const struct nl_rpc_status *status) {
    (void)status;
    struct relay *r = user;
    nl_output_close(r->reader);
    nl_chunks_clear(&r->chunks);
    nl_rpc_call_unref(call);
    free(r);
}

static void refuse(struct nl_rpc_call *call, int result) {
    if (result == NL_EGAP) {
        Nodelink__V1__OutputEnd end = NODELINK__V1__OUTPUT_END__INIT;
        Nodelink__V1__PeerOutputEvent event = NODELINK__V1__PEER_OUTPUT_EVENT__INIT;
        end.why = NODELINK__V1__OUTPUT_END__WHY__GONE;
        end.message = nl_message_text("the agent's node does not keep this output");
        event.end = &end;
        nl_rpc_call_send(call, &event.base);
        nl_rpc_call_finish(call, NL_RPC_OK, "");
    } else if (result == NL_EFULL) {
        nl_rpc_call_finish(call, NL_RPC_RESOURCE_EXHAUSTED, "too many readers at this node");
    } else {
        nl_rpc_call_finish(call, NL_RPC_UNAVAILABLE, "the agent's stream is not at this node");
    }
}

static void open_reader(struct relay *r, const Nodelink__V1__PeerOutputRequest *request) {
    static const struct nl_output_events events = {
        .on_data = on_data, .on_stdout_closed = on_stdout_closed, .on_end = on_end};
    struct nl_output_request wanted = {
        .task_id = request->task_id,
        .attempt = request->attempt,
        .offset = {request->stdout_offset, request->stderr_offset},
        .now = request->now,
        .report_close = request->report_close,
        .reads_secrets = request->reads_secrets,
    };
    if (request->ack != NULL) {
        wanted.acks = true;
        wanted.acked[NL_STDOUT] = request->ack->stdout_offset;
        wanted.acked[NL_STDERR] = request->ack->stderr_offset;
    }
    r->opened = true;
    r->now = request->now;
    int rv = nl_output_open(r->server->outputs, &wanted, true, &events, r, &r->reader);
    if (rv != NL_OK) {
        refuse(r->call, rv);
    }
}

static void on_request(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    (void)call;
    struct relay *r = user;
    const Nodelink__V1__PeerOutputRequest *request = (const void *)message;
    r->limit = request->limit > r->limit ? request->limit : r->limit;
    if (request->ack != NULL) {
        nl_output_acknowledge(
            r->reader, (uint64_t[]){request->ack->stdout_offset, request->ack->stderr_offset});
    }
    if (r->opened) {
        flush(r);
    } else {
        open_reader(r, request);
    }
    nl_rpc_message_free(message);
}

static void on_half_close(struct nl_rpc_call *call, void *user) {
    const struct relay *r = user;
    if (!r->opened) {
        nl_rpc_call_finish(call, NL_RPC_INVALID_ARGUMENT, "the call had no request");
    }
}

static void read_output(struct nl_rpc_call *call, void *user) {
    static const struct nl_rpc_handler handler = {.on_message = on_request,
                                                  .on_half_close = on_half_close,
                                                  .on_writable = on_writable,
                                                  .on_closed = on_closed};
    struct relay *r = calloc(1, sizeof *r);
    if (r == NULL) {
        refuse(call, NL_EFULL);
        return;
    }
    *r = (struct relay){.server = user, .call = call};
    nl_rpc_call_ref(call);
    nl_rpc_call_set_handler(call, &handler, r);
}

const struct nl_rpc_method nl_peer_methods[] = {
    {"Link", NL_RPC_BIDI, NULL, link_stream},
    {"ReadOutput", NL_RPC_BIDI, NULL, read_output},
    {"SendInput", NL_RPC_BIDI, NULL, nl_peer_input},
    {"PostInput", NL_RPC_UNARY, post_input, NULL},
    {"ReadUpload", NL_RPC_BIDI, NULL, nl_peer_read_upload},
    {"KeepUpload", NL_RPC_SERVER_STREAM, nl_peer_keep_upload, NULL},
    {"ChangeMember", NL_RPC_UNARY, change_member, NULL},
    {NULL, NL_RPC_UNARY, NULL, NULL},
};
