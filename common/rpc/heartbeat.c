// Heartbeats inside a stream. A proxy answers HTTP/2 pings itself, and gRPC's threads answer them
// while the application hangs. A heartbeat is a message from the server's event loop, so it tests
// the whole path.

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>
#include <utlist.h>

#include <grpc/byte_buffer.h>

#include "common/config/value.h"
#include "common/rpc/internal.h"
#include "common/rpc/relay.h"

#define KEY "nodelink-heartbeat-ms"

enum { TICK_MS = 50, INTERVAL_MS_MIN = 200, INTERVAL_MS_MAX = 3600 * 1000 };

// The highest field number, with the value 1. This is a valid message of every type. An empty
// message would be ambiguous, because a real one is empty if all its fields have their defaults.
static const uint8_t HEARTBEAT[] = {0xF8, 0xFF, 0xFF, 0xFF, 0x0F, 0x01};

int nl_rpc_heartbeat_add_header(struct nl_rpc_outgoing *outgoing, uint32_t interval_ms) {
    char text[16];
    snprintf(text, sizeof text, "%" PRIu32, interval_ms);
    return nl_rpc_outgoing_add(outgoing, KEY, text);
}

// ---- server ----------------------------------------------------------------

static void send_heartbeat(struct nl_rpc_call *call) {
    if (nl_rpc_call_queued_bytes(call) > 0) {
        return;  // the client has not read the previous message yet
    }
    grpc_slice slice = grpc_slice_from_static_buffer(HEARTBEAT, sizeof HEARTBEAT);
    if (nl_rpc_send_append(call, grpc_raw_byte_buffer_create(&slice, 1)) == NL_OK) {
        pthread_mutex_lock(&call->mutex);
        nl_rpc_send_pump_unlock(call);
    }
}

// The calls are in a timer wheel with one slot for each tick, so a tick visits only calls that may
// be due. Sending a message does not move a call. It moves when its slot comes up.

static uint64_t due_tick(const struct nl_rpc_call *call) {
    return (call->sent_ms + call->heartbeat_ms) / TICK_MS;
}

static void add_to_wheel(struct nl_rpc_call *call) {
    struct nl_rpc_server *server = call->server;
    call->beat_slot = (unsigned)(MAX(due_tick(call), server->beat_tick + 1) % NL_RPC_BEAT_SLOTS);
    DL_APPEND2(server->beating[call->beat_slot], call, beat_prev, beat_next);
}

static void visit_slot(struct nl_rpc_server *server, size_t slot) {
    struct nl_rpc_call *call = server->beating[slot];
    server->beating[slot] = NULL;
    while (call != NULL) {
        struct nl_rpc_call *next = call->beat_next;
        if (due_tick(call) <= server->beat_tick) {
            send_heartbeat(call);
        }
        add_to_wheel(call);
        call = next;
    }
}

static void on_tick(uv_timer_t *timer);

static void wait_for_tick(struct nl_rpc_server *server) {
    uint64_t delay_ms = TICK_MS - uv_now(server->rpc->loop) % TICK_MS;
    uv_timer_start(&server->heartbeat_timer, on_tick, delay_ms, 0);
}

static void on_tick(uv_timer_t *timer) {
    struct nl_rpc_server *server = timer->data;
    uint64_t previous = server->beat_tick;
    server->beat_tick = uv_now(timer->loop) / TICK_MS;
    uint64_t elapsed = MIN(server->beat_tick - previous, NL_RPC_BEAT_SLOTS);
    for (uint64_t i = 1; i <= elapsed; i++) {
        visit_slot(server, (previous + i) % NL_RPC_BEAT_SLOTS);
    }
    wait_for_tick(server);
}

void nl_rpc_heartbeat_start(struct nl_rpc_call *call) {
    struct nl_rpc_server *server = call->server;
    const char *wanted = nl_rpc_call_metadata(call, KEY);
    uint64_t ms = 0;
    if (wanted == NULL || call->stranger != 0 || nl_parse_u64(wanted, &ms) != NL_OK || ms == 0 ||
        ms > INTERVAL_MS_MAX) {
        return;
    }
    uint32_t interval_ms = ms < INTERVAL_MS_MIN ? INTERVAL_MS_MIN : (uint32_t)ms;
    // The confirmation is sent with the first message, so it needs no write of its own.
    pthread_mutex_lock(&call->mutex);
    bool confirmed =
        !call->headers_sent && nl_rpc_heartbeat_add_header(&call->outgoing, interval_ms) == NL_OK;
    pthread_mutex_unlock(&call->mutex);
    if (!confirmed) {
        return;
    }
    call->heartbeat_ms = interval_ms;
    call->sent_ms = uv_now(call->rpc->loop);
    if (server->beating_count++ == 0) {
        server->beat_tick = call->sent_ms / TICK_MS;
        wait_for_tick(server);
    }
    add_to_wheel(call);
}

void nl_rpc_call_label_stream(struct nl_rpc_call *call, const char *key, const char *value) {
    if (nl_rpc_call_metadata(call, KEY) == NULL) {
        return;
    }
    pthread_mutex_lock(&call->mutex);
    if (!call->headers_sent && !call->headers_wanted) {
        (void)nl_rpc_outgoing_add(&call->outgoing, key, value);
    }
    pthread_mutex_unlock(&call->mutex);
}

void nl_rpc_heartbeat_stop(struct nl_rpc_call *call) {
    struct nl_rpc_server *server = call->server;
    if (call->heartbeat_ms == 0) {
        return;
    }
    DL_DELETE2(server->beating[call->beat_slot], call, beat_prev, beat_next);
    if (--server->beating_count == 0) {
        uv_timer_stop(&server->heartbeat_timer);
    }
}

void nl_rpc_heartbeat_init(struct nl_rpc_server *server) {
    uv_timer_init(server->rpc->loop, &server->heartbeat_timer);
    server->heartbeat_timer.data = server;
}

// ---- client ----------------------------------------------------------------

bool nl_rpc_is_heartbeat(const grpc_byte_buffer *buffer) {
    const grpc_slice_buffer *raw = &buffer->data.raw.slice_buffer;
    if (raw->length != sizeof HEARTBEAT || buffer->data.raw.compression != GRPC_COMPRESS_NONE) {
        return false;
    }
    const uint8_t *expected = HEARTBEAT;
    for (size_t i = 0; i < raw->count; i++) {
        size_t len = GRPC_SLICE_LENGTH(raw->slices[i]);
        if (memcmp(GRPC_SLICE_START_PTR(raw->slices[i]), expected, len) != 0) {
            return false;
        }
        expected += len;
    }
    return true;
}

struct nl_rpc_activity nl_rpc_call_activity(struct nl_rpc_call *call) {
    struct nl_rpc_activity activity = {.has_heartbeats = nl_rpc_call_metadata(call, KEY) != NULL};
    pthread_mutex_lock(&call->mutex);
    activity.received = call->recv_total;
    activity.has_unread = call->recv_count > 0;
    pthread_mutex_unlock(&call->mutex);
    return activity;
}
