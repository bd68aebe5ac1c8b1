// Time limits for unauthenticated clients, enforced on the loop thread. Their connections are
// tracked in interpose/preauth_guard.c.
//
// - Their data is read at a limited rate. A connection that has to wait resumes at the next tick.
// - The request of a call to a public service must arrive within a time limit.
// - A connection without a call is closed after a while.

#include <utlist.h>

#include "common/base/clock.h"
#include "common/rpc/internal.h"

enum { REQUEST_TIMEOUT_MS = 30000, LOOKS = 4, IDLE_FACTOR = 4 };

// ---- requests that don't arrive ------------------------------------------------

void nl_rpc_awaited_add(struct nl_rpc_call *call) {
    if (call->stranger != 0 && !call->is_awaited) {
        call->is_awaited = true;
        call->awaited_since_ms = uv_now(call->rpc->loop);
        DL_APPEND2(call->server->awaited, call, await_prev, await_next);
    }
}

void nl_rpc_awaited_remove(struct nl_rpc_call *call) {
    if (call->is_awaited) {
        call->is_awaited = false;
        DL_DELETE2(call->server->awaited, call, await_prev, await_next);
    }
}

static void on_timeout_check(uv_timer_t *timer) {
    struct nl_rpc_server *server = timer->data;
    uint32_t timeout_ms = server->request_timeout_ms;
    struct nl_rpc_call *call;
    while ((call = server->awaited) != NULL &&
           uv_now(timer->loop) - call->awaited_since_ms >= timeout_ms) {
        nl_rpc_awaited_remove(call);
        nl_rpc_call_finish(call, NL_RPC_DEADLINE_EXCEEDED,
                           "failed: the request did not arrive in time");
    }
    if (nl_preauth_guard_any(server->strangers)) {
        nl_preauth_guard_close_idle(server->strangers, (uint64_t)IDLE_FACTOR * timeout_ms);
    }
}

// ---- read rate limit -----------------------------------------------------------

static void on_rate_limit_tick(uv_timer_t *timer) {
    struct nl_rpc_server *server = timer->data;
    bool queued = !server->destroyed && nl_accept_guard_tick(server->guard);
    if (server->destroyed || (!nl_preauth_guard_tick(server->strangers) && !queued)) {
        uv_timer_stop(timer);
    }
}

static void on_connection_paused(uv_async_t *async) {
    struct nl_rpc_server *server = async->data;
    if (!server->destroyed && !uv_is_active((uv_handle_t *)&server->ticks_timer)) {
        uv_timer_start(&server->ticks_timer, on_rate_limit_tick, NL_PREAUTH_TICK_MS,
                       NL_PREAUTH_TICK_MS);
    }
}

void nl_rpc_strangers_start(struct nl_rpc_server *server, uint32_t request_timeout_ms) {
    uint32_t timeout_ms = request_timeout_ms != 0 ? request_timeout_ms : REQUEST_TIMEOUT_MS;
    uv_loop_t *loop = server->rpc->loop;
    server->request_timeout_ms = timeout_ms;
    uv_async_init(loop, &server->ticks_async, on_connection_paused);
    uv_timer_init(loop, &server->ticks_timer);
    uv_timer_init(loop, &server->awaited_timer);
    server->ticks_async.data = server->ticks_timer.data = server->awaited_timer.data = server;
    uv_timer_start(&server->awaited_timer, on_timeout_check, timeout_ms / LOOKS + 1,
                   timeout_ms / LOOKS + 1);
    if (server->strangers != NULL) {
        nl_preauth_guard_start(server->strangers, &server->ticks_async);
    }
}
