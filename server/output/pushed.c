#include "server/output/pushed.h"

#include <stdlib.h>

#include "common/base/err.h"

struct stock_reader {
    struct nl_output_reader base;
    struct nl_server *server;
    struct nl_stock_task *task;  // NULL: dropped
    struct nl_stock_listener listener;
    struct nl_defer_item turn;
    uint64_t offset[2];
    uint64_t until[2];  // what was there when it was opened; UINT64_MAX: follows
    size_t credit;
};

static void on_changed(struct nl_stock_listener *listener) {
    struct stock_reader *r = NL_CONTAINER(listener, struct stock_reader, listener);
    nl_defer_post(&r->server->defer, &r->turn);
}

static void on_gone(struct nl_stock_listener *listener) {
    struct stock_reader *r = NL_CONTAINER(listener, struct stock_reader, listener);
    r->task = NULL;
    nl_defer_post(&r->server->defer, &r->turn);
}

static void on_credit(struct nl_output_reader *reader, size_t bytes) {
    struct stock_reader *r = NL_CONTAINER(reader, struct stock_reader, base);
    r->credit += bytes;
    nl_defer_post(&r->server->defer, &r->turn);
}

static void on_close(struct nl_output_reader *reader) {
    struct stock_reader *r = NL_CONTAINER(reader, struct stock_reader, base);
    nl_defer_cancel(&r->server->defer, &r->turn);
    if (r->task != NULL) {
        nl_stock_leave(r->task, &r->listener);
    }
    nl_output_released(reader);
    free(r);
}

static void finish(struct stock_reader *r, enum nl_output_why why, const char *message) {
    struct nl_output_end end = {.why = why, .message = message};
    for (int i = 0; i < 2; i++) {
        end.total[i] = r->task != NULL ? nl_stock_total(r->task, i) : r->offset[i];
        end.base[i] = r->task != NULL ? nl_stock_base(r->task, i) : r->offset[i];
    }
    nl_output_finish(&r->base, &end);
}

// Delivers one piece. false: nothing more now, or the reader is gone.
static bool deliver_one(struct stock_reader *r, int stream) {
    size_t len = 0;
    uint64_t offset = r->offset[stream];
    if (r->credit == 0 || offset >= nl_stock_total(r->task, stream)) {
        return false;
    }
    const uint8_t *data = nl_stock_bytes(r->task, stream, offset, &len);
    len = len < NL_OUTPUT_CHUNK_MAX ? len : NL_OUTPUT_CHUNK_MAX;
    len = len < r->credit ? len : r->credit;
    r->credit -= len;
    r->offset[stream] += len;
    return nl_output_deliver(&r->base, (enum nl_stream)stream, offset, data, len);
}

// There may be more of it: the agent is at another node now, or may still come back.
static bool goes_on(const struct stock_reader *r) {
    const struct nl_state *state =
        r->server->cluster != NULL ? nl_cluster_state(r->server->cluster) : NULL;
    const struct nl_task *task = state != NULL ? nl_state_task(state, nl_stock_id(r->task)) : NULL;
    return task != NULL && (!nl_task_is_terminal(task->state) ||
                            nl_output_is_elsewhere(r->server, task->spec->agent_id));
}

static void finish_broken(struct stock_reader *r) {
    static const char why[] = "the stock agent disconnected, so any later output is unknown";
    if (!goes_on(r)) {
        finish(r, NL_OUTPUT_GONE, why);
    } else {
        finish(r, r->until[0] == UINT64_MAX ? NL_OUTPUT_BROKEN : NL_OUTPUT_NOW, why);
    }
}

// One piece of each stream a turn: a long output leaves the loop its share.
static void on_turn(struct nl_defer_item *item) {
    struct stock_reader *r = NL_CONTAINER(item, struct stock_reader, turn);
    if (r->task == NULL) {
        finish(r, NL_OUTPUT_GONE, "the node no longer keeps this output");
        return;
    }
    bool behind = false, complete = false;
    for (int i = 0; i < 2; i++) {
        if (r->offset[i] < nl_stock_base(r->task, i)) {
            finish(r, NL_OUTPUT_GAP, "the node keeps only the newest output of a stock agent");
            return;
        }
    }
    for (int i = 0; i < 2; i++) {
        bool more = r->credit > 0 && r->offset[i] < nl_stock_total(r->task, i);
        if (more && !deliver_one(r, i)) {
            return;
        }
        behind = behind || r->offset[i] < nl_stock_total(r->task, i);
    }
    if (!behind && nl_stock_ended(r->task, &complete) && complete) {
        finish(r, NL_OUTPUT_COMPLETE, "");
    } else if (!behind && nl_stock_ended(r->task, &complete)) {
        finish_broken(r);
    } else if (r->offset[0] >= r->until[0] && r->offset[1] >= r->until[1]) {
        finish(r, NL_OUTPUT_NOW, "");
    } else if (behind && r->credit > 0) {
        nl_defer_post(&r->server->defer, &r->turn);
    }
}

int nl_output_stock_open(struct nl_server *server, struct nl_stock_task *task,
                         const struct nl_output_request *request, struct nl_output_reader **ret) {
    struct stock_reader *r = calloc(1, sizeof *r);
    if (r == NULL) {
        return NL_ENOMEM;
    }
    *r = (struct stock_reader){
        .base = {.credit = on_credit, .close = on_close},
        .server = server,
        .task = task,
        .listener = {.changed = on_changed, .gone = on_gone},
        .turn = {.run = on_turn},
        .offset = {request->offset[0], request->offset[1]},
        .credit = NL_OUTPUT_WINDOW,
    };
    for (int i = 0; i < 2; i++) {
        r->until[i] = request->now ? nl_stock_total(task, i) : UINT64_MAX;
    }
    nl_stock_listen(task, &r->listener);
    nl_defer_post(&server->defer, &r->turn);
    *ret = &r->base;
    return NL_OK;
}
