#include "server/base/catch_up.h"

#include <stdlib.h>
#include <utlist.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "server/base/parts.h"

enum { EVERY_MS = 20, CALLERS_MAX = 512, HOLDING_MAX = 16 };

struct nl_catch_up_caller {
    struct nl_server *server;
    bool holds_request;
    uint64_t timeout_ms;
    nl_caught_up_cb done;
    void *user;
    struct nl_catch_up_caller *prev, *next;
};

static void on_quorum_read_done(void *user, int result, uint64_t index, uint64_t term) {
    struct nl_catch_up_caller *caller = user;
    struct nl_server *server = caller->server;
    (void)index;
    (void)term;
    server->catch_up.callers--;
    server->catch_up.holding -= caller->holds_request;
    caller->done(server, caller->user, server->cluster != NULL ? result : NL_ECANCELED);
    free(caller);
}

static int begin_quorum_read(struct nl_catch_up_caller *caller) {
    struct nl_server *server = caller->server;
    server->catch_up.next_ms = nl_clock_mono_ms() + EVERY_MS;
    return server->cluster != NULL
               ? nl_cluster_read(server->cluster, caller->timeout_ms, on_quorum_read_done, caller)
               : NL_ECANCELED;
}

static void on_timer_closed(uv_handle_t *timer) {
    free(timer);
}

static void on_batch_timer(uv_timer_t *timer) {
    struct nl_catch_up *all = timer->data;
    struct nl_catch_up_caller *caller = all->queue;
    all->queue = NULL;
    uv_close((uv_handle_t *)timer, on_timer_closed);
    while (caller != NULL) {
        struct nl_catch_up_caller *next = caller->next;
        int rv = begin_quorum_read(caller);
        if (rv != NL_OK) {
            on_quorum_read_done(caller, rv, 0, 0);
        }
        caller = next;
    }
}

static int queue_for_next_batch(struct nl_catch_up_caller *caller, uint64_t wait_ms) {
    struct nl_catch_up *all = &caller->server->catch_up;
    if (all->queue == NULL) {
        uv_timer_t *timer = malloc(sizeof *timer);
        if (timer == NULL) {
            return NL_ENOMEM;
        }
        uv_timer_init(caller->server->loop, timer);
        timer->data = all;
        uv_timer_start(timer, on_batch_timer, wait_ms, 0);
    }
    DL_APPEND(all->queue, caller);
    return NL_OK;
}

int nl_catch_up(struct nl_server *server, bool holds_request, uint64_t timeout_ms,
                nl_caught_up_cb done, void *user) {
    struct nl_catch_up *all = &server->catch_up;
    uint64_t now_ms = nl_clock_mono_ms();
    if (all->callers == CALLERS_MAX || (holds_request && all->holding == HOLDING_MAX)) {
        return NL_EFULL;
    }
    struct nl_catch_up_caller *caller = malloc(sizeof *caller);
    if (caller == NULL) {
        return NL_ENOMEM;
    }
    *caller = (struct nl_catch_up_caller){.server = server,
                                          .holds_request = holds_request,
                                          .timeout_ms = timeout_ms,
                                          .done = done,
                                          .user = user};
    int rv = now_ms < all->next_ms ? queue_for_next_batch(caller, all->next_ms - now_ms)
                                   : begin_quorum_read(caller);
    if (rv != NL_OK) {
        free(caller);
        return rv;
    }
    all->callers++;
    all->holding += holds_request;
    return NL_OK;
}

const char *nl_catch_up_failure(int result) {
    switch (result) {
        case NL_EFULL:
        case NL_ENOMEM:
            return "failed: this node is too busy to confirm that its tokens are up to date; try "
                   "again, or try another node";
        case NL_ECANCELED:
            return "failed: this node is stopping; try another";
        default:
            return "failed: no quorum: this node could not confirm that its tokens are up to date; "
                   "try another node";
    }
}
