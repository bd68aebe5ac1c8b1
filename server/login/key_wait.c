// Holds a web UI login until the node has fetched the provider's newest keys. The login cannot be
// repeated, because the node has already redeemed its authorization code.
#include <stdlib.h>

#include "common/base/clock.h"
#include "server/auth/auth.h"
#include "server/auth/jwks.h"
#include "server/login/service.h"

enum { POLL_MS = 10, WAITING_MAX = 256 };

struct key_wait {
    uv_timer_t timer;
    struct nl_control_op *op;
    void (*then)(struct nl_control_op *op);
    uint64_t since_ms, deadline_ms;
};

static unsigned waiting;

static void on_timer_closed(uv_handle_t *handle) {
    free(handle->data);
}

static void on_timer(uv_timer_t *timer) {
    struct key_wait *w = timer->data;
    struct nl_server *server = w->op->control->server;
    if (server->draining || server->cluster == NULL) {
        nl_control_op_fail(w->op, NL_RPC_FAILED_PRECONDITION,
                           "failed: this node is stopping; log in again");
    } else if (nl_jwks_await_fresh_keys(nl_auth_provider_keys(server->auth), server->settings,
                                        w->since_ms) ||
               nl_clock_mono_ms() >= w->deadline_ms) {
        w->then(w->op);
    } else {
        return;
    }
    waiting--;
    uv_close((uv_handle_t *)timer, on_timer_closed);
}

void nl_login_await_keys(struct nl_control_op *op, void (*then)(struct nl_control_op *op)) {
    struct key_wait *w = waiting < WAITING_MAX ? malloc(sizeof *w) : NULL;
    if (w == NULL) {
        nl_control_op_fail(op, NL_RPC_FAILED_PRECONDITION,
                           "failed: too many logins are waiting for the identity provider's keys "
                           "(at most %d); log in again",
                           WAITING_MAX);
        return;
    }
    uint64_t now_ms = nl_clock_mono_ms();
    *w = (struct key_wait){.op = op,
                           .then = then,
                           .since_ms = now_ms,
                           .deadline_ms = now_ms + nl_control_timeout_ms(op->call)};
    waiting++;
    uv_timer_init(op->control->server->loop, &w->timer);
    w->timer.data = w;
    uv_timer_start(&w->timer, on_timer, POLL_MS, POLL_MS);
}
