// Destroys gRPC channels. gRPC 1.51 never closes a socket whose channel was destroyed between the
// handshake and the server's first SETTINGS frame, so such a channel may finish connecting first.

#include <stdlib.h>
#include <string.h>
#include <utlist.h>

#include "common/rpc/internal.h"
#include "common/rpc/interpose/connect_options.h"

// Beyond either limit, a channel is destroyed at once.
enum { CHECK_MS = 50, WAIT_MS_MAX = 30000, WAITING_MAX = 64 };

struct nl_rpc_retired {
    struct nl_rpc_retired *next;
    struct nl_rpc *rpc;
    grpc_channel *core;
    uv_timer_t timer;
    uint64_t deadline_ms;
    bool tls;
    char address[];
};

// A TLS handshake that the server has not answered is not waited for. That spares an overloaded
// server the work.
static bool may_await_settings(grpc_channel *core, const char *address, bool tls) {
    return grpc_channel_check_connectivity_state(core, 0) == GRPC_CHANNEL_CONNECTING &&
           nl_connect_is_established(address) && !(tls && nl_connect_is_unanswered(address));
}

static void on_timer_closed(uv_handle_t *timer) {
    struct nl_rpc_retired *retired = timer->data;
    nl_rpc_object_gone(retired->rpc);
    free(retired);
}

static void destroy(struct nl_rpc_retired *retired) {
    LL_DELETE(retired->rpc->retired, retired);
    grpc_channel_destroy(retired->core);
    uv_close((uv_handle_t *)&retired->timer, on_timer_closed);
}

static void on_check(uv_timer_t *timer) {
    struct nl_rpc_retired *retired = timer->data;
    if (uv_now(timer->loop) >= retired->deadline_ms ||
        !may_await_settings(retired->core, retired->address, retired->tls)) {
        destroy(retired);
    }
}

static bool has_room(const struct nl_rpc *rpc) {
    const struct nl_rpc_retired *each = NULL;
    unsigned count = 0;
    LL_COUNT(rpc->retired, each, count);
    return !rpc->closing && count < WAITING_MAX;
}

void nl_rpc_retire(struct nl_rpc *rpc, grpc_channel *core, const char *address, bool tls) {
    struct nl_rpc_retired *retired = NULL;
    if (has_room(rpc) && may_await_settings(core, address, tls)) {
        retired = calloc(1, sizeof *retired + strlen(address) + 1);
    }
    if (retired == NULL) {
        grpc_channel_destroy(core);
        return;
    }
    retired->rpc = rpc;
    retired->core = core;
    retired->tls = tls;
    retired->deadline_ms = uv_now(rpc->loop) + WAIT_MS_MAX;
    memcpy(retired->address, address, strlen(address) + 1);
    uv_timer_init(rpc->loop, &retired->timer);
    retired->timer.data = retired;
    uv_timer_start(&retired->timer, on_check, CHECK_MS, CHECK_MS);
    LL_PREPEND(rpc->retired, retired);
    nl_rpc_object_born(rpc);
}

void nl_rpc_retired_destroy(struct nl_rpc *rpc) {
    while (rpc->retired != NULL) {
        destroy(rpc->retired);
    }
}
