// Calls that their methods have ended. The status goes behind what is queued, and HTTP/2 flow
// control holds that back while the peer does not read: a process that hangs, or a reader that was
// cut off, would keep its call for as long as its connection lives. So each has a time in which
// something has to leave.

#include <utlist.h>

#include "common/rpc/internal.h"

enum { LOOKS = 4 };       // within the time
enum { HOLD_MS = 1000 };  // for a client to end the call after an early status

// Trailers are not held back, so the peer learns of it when it reads again. What was queued before
// them is dropped: the method's own status, which may count on it, must not follow.
static void give_up(struct nl_rpc_call *call) {
    nl_rpc_ending_remove(call);
    grpc_call_cancel_with_status(
        call->core, GRPC_STATUS_RESOURCE_EXHAUSTED,
        "unknown: the client did not read the response in time, so the rest was dropped", NULL);
}

static void note(struct nl_rpc_call *call, size_t bytes) {
    call->ending_bytes = bytes;
    call->ending_since_ms = uv_now(call->rpc->loop);
    DL_APPEND2(call->server->endings, call, end_prev, end_next);
}

static void on_timer(uv_timer_t *timer) {
    struct nl_rpc_server *server = timer->data;
    uint64_t now = uv_now(timer->loop);
    struct nl_rpc_call *call;
    DL_FOREACH2(server->endings, call, end_next) {
        if (now - call->ending_since_ms >= HOLD_MS) {
            nl_rpc_early_status_release(call);
        }
    }
    while ((call = server->endings) != NULL &&
           now - call->ending_since_ms >= server->finish_timeout_ms) {
        size_t bytes = nl_rpc_call_queued_bytes(call);
        if (bytes < call->ending_bytes) {
            DL_DELETE2(server->endings, call, end_prev, end_next);
            note(call, bytes);
        } else {
            give_up(call);
        }
    }
    if (server->endings == NULL) {
        uv_timer_stop(timer);
    }
}

void nl_rpc_ending_add(struct nl_rpc_call *call) {
    struct nl_rpc_server *server = call->server;
    if (call->is_ending) {
        return;
    }
    call->is_ending = true;
    note(call, nl_rpc_call_queued_bytes(call));
    if (!uv_is_active((uv_handle_t *)&server->endings_timer)) {
        uint64_t every_ms = server->finish_timeout_ms / LOOKS + 1;
        every_ms = every_ms < HOLD_MS / 2 ? every_ms : HOLD_MS / 2;
        uv_timer_start(&server->endings_timer, on_timer, every_ms, every_ms);
    }
}

void nl_rpc_ending_remove(struct nl_rpc_call *call) {
    if (call->is_ending) {
        call->is_ending = false;
        DL_DELETE2(call->server->endings, call, end_prev, end_next);
    }
}
