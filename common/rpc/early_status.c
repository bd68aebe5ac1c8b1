// The status of a stream, sent as its last message.
//
// If a server ends a stream while the client may still send, gRPC resets the stream right after the
// trailers. HAProxy then discards what it has not passed on yet, including the status. On request,
// the server therefore sends the status as a message and holds back the trailers. The client ends
// the call as soon as it reads that message, so this costs no round trip.

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <grpc/byte_buffer.h>

#include "common/rpc/internal.h"
#include "common/rpc/relay.h"

// Field 536870910, a string: "CODE RETRY_MS TEXT". Its length follows as a varint of two bytes.
static const uint8_t TAG[] = {0xF2, 0xFF, 0xFF, 0xFF, 0x0F};
enum { HEAD = sizeof TAG + 2, TEXT_MAX = 8192 };

int nl_rpc_early_status_request(struct nl_rpc_call *call, const struct nl_rpc_metadata *metadata) {
    for (; metadata != NULL && metadata->key != NULL; metadata++) {
        call->wants_early_status |= strcmp(metadata->key, NL_RPC_EARLY_STATUS_KEY) == 0;
    }
    if (call->wants_early_status || !call->wants_heartbeats) {
        return NL_OK;
    }
    call->wants_early_status = true;
    return nl_rpc_outgoing_add(&call->outgoing, NL_RPC_EARLY_STATUS_KEY, "1");
}

void nl_rpc_early_status_send(struct nl_rpc_call *call, enum nl_rpc_code code, const char *text) {
    char data[HEAD + TEXT_MAX];
    if (call->route == NULL || call->route->method->kind == NL_RPC_UNARY ||
        nl_rpc_call_metadata(call, NL_RPC_EARLY_STATUS_KEY) == NULL) {
        return;
    }
    int len = snprintf(data + HEAD, TEXT_MAX, "%d %" PRIu64 " %s", (int)code,
                       nl_rpc_call_retry_ms(call), text != NULL ? text : "");
    if (len < 0 || len >= TEXT_MAX) {
        return;
    }
    memcpy(data, TAG, sizeof TAG);
    data[sizeof TAG] = (char)(0x80 | (len & 0x7F));
    data[sizeof TAG + 1] = (char)(len >> 7);
    grpc_slice slice = grpc_slice_from_copied_buffer(data, HEAD + (size_t)len);
    int rc = nl_rpc_send_append(call, grpc_raw_byte_buffer_create(&slice, 1));
    grpc_slice_unref(slice);
    if (rc == NL_OK) {
        pthread_mutex_lock(&call->mutex);
        call->holds_trailers = true;
        pthread_mutex_unlock(&call->mutex);
    }
}

void nl_rpc_early_status_release(struct nl_rpc_call *call) {
    pthread_mutex_lock(&call->mutex);
    if (!call->holds_trailers || call->terminal) {
        pthread_mutex_unlock(&call->mutex);
        return;
    }
    call->holds_trailers = false;
    nl_rpc_send_pump_unlock(call);
}

static void copy_start(const grpc_slice_buffer *raw, char *out, size_t len) {
    for (size_t i = 0; len > 0; i++) {
        size_t part = GRPC_SLICE_LENGTH(raw->slices[i]);
        part = part < len ? part : len;
        memcpy(out, GRPC_SLICE_START_PTR(raw->slices[i]), part);
        out += part;
        len -= part;
    }
}

bool nl_rpc_early_status_take(struct nl_rpc_call *call, const grpc_byte_buffer *buffer) {
    const grpc_slice_buffer *raw = &buffer->data.raw.slice_buffer;
    char data[HEAD + TEXT_MAX], *at = NULL;
    if (!call->wants_early_status || raw->length <= HEAD || raw->length >= sizeof data ||
        buffer->data.raw.compression != GRPC_COMPRESS_NONE) {
        return false;
    }
    copy_start(raw, data, sizeof TAG);
    if (memcmp(data, TAG, sizeof TAG) != 0) {
        return false;
    }
    copy_start(raw, data, raw->length);
    data[raw->length] = '\0';
    unsigned long code = strtoul(data + HEAD, &at, 10);
    if (at == data + HEAD || code > NL_RPC_UNAUTHENTICATED) {
        code = NL_RPC_UNKNOWN;
    }
    uint64_t retry_ms = strtoull(at, &at, 10);
    char *message = strdup(at + (*at == ' '));
    pthread_mutex_lock(&call->mutex);
    free(call->message);
    call->has_early_status = true;
    call->code = (enum nl_rpc_code)code;
    call->message = message;
    call->retry_ms = retry_ms;
    pthread_mutex_unlock(&call->mutex);
    grpc_call_cancel(call->core, NULL);
    return true;
}
