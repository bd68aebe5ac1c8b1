// Receiving: RECV is posted while the call's receive queue has room, so the peer is held back by
// HTTP/2 flow control and not by our memory. Messages are unpacked on the poller.

#include <grpc/byte_buffer.h>
#include <stdio.h>
#include <stdlib.h>

#include "common/rpc/internal.h"
#include "common/rpc/unpack.h"

// Besides the count: one call's queue stops growing at this much unpacked memory. What the peer
// has sent beyond it waits in the stream's HTTP/2 window.
#define RECV_QUEUE_BYTES (512u << 10)

bool nl_rpc_recv_arm(struct nl_rpc_call *call) {
    if (call->recv_inflight || call->recv_done || call->recv_count >= call->recv_window ||
        call->recv_bytes >= RECV_QUEUE_BYTES) {
        return false;
    }
    call->recv_inflight = true;
    nl_rpc_call_op_begin(call);
    return true;
}

void nl_rpc_recv_start(struct nl_rpc_call *call) {
    grpc_op op = {.op = GRPC_OP_RECV_MESSAGE};
    op.data.recv_message.recv_message = &call->recv_buffer;
    nl_rpc_start_batch(call->core, &op, 1, &call->op_recv);
}

int nl_rpc_recv_decode(const struct nl_rpc_call *call, grpc_byte_buffer *buffer,
                       struct nl_rpc_recv **ret) {
    struct nl_rpc_recv *item = malloc(sizeof *item);
    int rc = NL_ENOMEM;
    if (item != NULL) {
        item->next = NULL;
        rc = nl_rpc_unpack_slices(call->recv_type, &buffer->data.raw.slice_buffer,
                                  call->limits.unpacked_bytes_max, &item->message, &item->bytes);
    }
    grpc_byte_buffer_destroy(buffer);
    if (rc != NL_OK) {
        free(item);
        return rc;
    }
    *ret = item;
    return NL_OK;
}

// Without the mutex. A message that can't be taken ends this call and nothing else.
static void refuse_message(struct nl_rpc_call *call, int error, const char *text) {
    if (call->is_client) {
        grpc_status_code code =
            error == NL_EINVAL ? GRPC_STATUS_INTERNAL : GRPC_STATUS_RESOURCE_EXHAUSTED;
        grpc_call_cancel_with_status(call->core, code, text, NULL);
        return;
    }
    atomic_fetch_add(&call->server->bad_messages, 1);
    nl_rpc_call_end(call, error == NL_EINVAL ? NL_RPC_INVALID_ARGUMENT : NL_RPC_RESOURCE_EXHAUSTED,
                    text, true);
}

// Without the mutex. Takes the buffer. NULL: the message was refused.
static struct nl_rpc_recv *take_message(struct nl_rpc_call *call, grpc_byte_buffer *buffer) {
    struct nl_rpc_recv *item = NULL;
    size_t sent = grpc_byte_buffer_length(buffer);
    uint32_t max = call->limits.message_bytes_max;
    int rc = nl_rpc_inflate(&buffer, max);
    if (rc != NL_OK) {
        grpc_byte_buffer_destroy(buffer);
        char text[128];
        snprintf(text, sizeof text,
                 "the compressed message of %zu bytes is larger than %u inflated", sent, max);
        refuse_message(call, rc,
                       rc == NL_ETOOBIG  ? text
                       : rc == NL_EINVAL ? "the message can't be decompressed"
                                         : "no memory to decompress the message");
        return NULL;
    }
    rc = nl_rpc_recv_decode(call, buffer, &item);
    if (rc != NL_OK) {
        char text[128] = "no memory to decode the message";
        if (rc == NL_ETOOBIG) {
            snprintf(text, sizeof text,
                     "the message needs too much memory when decoded; the limit is %zu MiB. Split "
                     "the request",
                     (size_t)call->limits.unpacked_bytes_max >> 20);
        }
        refuse_message(call, rc, rc == NL_EINVAL ? "the message can't be decoded" : text);
        return NULL;
    }
    return item;
}

// Unary and server-streaming methods have one request; a second message is not read.
static bool wants_one(const struct nl_rpc_call *call) {
    return call->route != NULL && !call->reads_more &&
           (call->route->method->kind == NL_RPC_UNARY ||
            call->route->method->kind == NL_RPC_SERVER_STREAM);
}

void nl_rpc_call_read_more(struct nl_rpc_call *call) {
    if (call->local != NULL) {
        return;
    }
    pthread_mutex_lock(&call->mutex);
    call->reads_more = true;
    call->recv_done = call->terminal || call->end_wanted;
    bool arm = nl_rpc_recv_arm(call);
    pthread_mutex_unlock(&call->mutex);
    if (arm) {
        nl_rpc_recv_start(call);
    }
}

// The mutex is held.
static void append(struct nl_rpc_call *call, struct nl_rpc_recv *item) {
    *call->recv_tail = item;
    call->recv_tail = &item->next;
    call->recv_count++;
    call->recv_bytes += item->bytes;
}

void nl_rpc_recv_done(struct nl_rpc_op *op, bool ok) {
    struct nl_rpc_call *call = NL_CONTAINER(op, struct nl_rpc_call, op_recv);
    grpc_byte_buffer *buffer = call->recv_buffer;
    call->recv_buffer = NULL;
    bool is_heartbeat = buffer != NULL && call->wants_heartbeats && nl_rpc_is_heartbeat(buffer);
    struct nl_rpc_recv *item = NULL;
    if (is_heartbeat || (buffer != NULL && nl_rpc_early_status_take(call, buffer))) {
        grpc_byte_buffer_destroy(buffer);
    } else if (buffer != NULL) {
        item = take_message(call, buffer);
    }
    pthread_mutex_lock(&call->mutex);
    call->recv_total += item != NULL || is_heartbeat;
    call->recv_inflight = false;
    if (item != NULL) {
        append(call, item);
    }
    if ((item == NULL && !is_heartbeat) || wants_one(call)) {
        call->recv_done = true;
    }
    // A unary call without a request is to be ended, also if its client has gone.
    if (buffer == NULL &&
        (call->close_due || (ok && !grpc_call_failed_before_recv_message(call->core)))) {
        call->events |= NL_RPC_EV_HALF_CLOSE;
    }
    bool again = nl_rpc_recv_arm(call);
    if (!again) {
        nl_rpc_call_op_end_unlock(call);
        return;
    }
    // The next RECV has its own count and reference. News go first: it may complete on another
    // poller before this function ends.
    call->ops--;
    pthread_mutex_unlock(&call->mutex);
    if (!is_heartbeat) {
        nl_rpc_call_post(call);
    }
    nl_rpc_recv_start(call);
    nl_rpc_call_unref(call);
}
