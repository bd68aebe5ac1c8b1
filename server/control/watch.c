// ControlService.WatchTask: the driver of watch_core over the call, the state's changes and the
// output hub. What happens only marks the watch; on_turn does the rest, in this order: the task if
// it changed, output, then the next step that the core names.
#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <utlist.h>

#include "cluster/state/orphans.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/failpoint.h"
#include "common/base/log.h"
#include "common/base/text.h"
#include "common/proto/names.h"
#include "common/proto/output.h"
#include "common/proto/reused_id.h"
#include "common/proto/waits.h"
#include "server/auth/auth.h"
#include "server/base/window.h"
#include "server/control/authorize.h"
#include "server/control/control.h"
#include "server/control/records.h"
#include "server/node/node_life.h"
#include "server/output/chunks.h"
#include "server/output/remote.h"
#include "server/output/tail.h"
#include "server/output/watch_core.h"

enum { LATE_RESULT_MS = 30000 };
enum { LAST_ACK_MS = 1000 };  // for the last acknowledgement to reach the agent

struct watch {
    struct nl_watches *owner;
    struct nl_rpc_call *call;  // a reference; NULL when it is over
    char *task_id, *agent_id;  // owned
    struct nl_topic_listener on_task, on_agent;
    struct nl_reach_listener on_reach;
    struct nl_defer_item turn;
    uv_timer_t timer;
    struct nl_watch_core core;
    struct nl_output_reader *reader;  // or NULL
    struct nl_chunks chunks;
    uint64_t version;             // of the task, last sent
    Nodelink__V1__WaitKind wait;  // the same
    uint64_t created_ms;          // of the task, as last seen
    uint64_t epoch;               // of the agent, as last seen
    struct nl_watch_gap gap;
    bool task_dirty, gap_due, close_due, blocked, finished;
    bool stale, report_close, reports_progress;  // as asked for
    uint64_t blocked_since_ms;
    uint64_t sent, received;  // bytes of output; `received` is 0 unless the client reports it
    bool acks;                // the client acknowledges output
    bool acks_on_send;        // the client is a part of this node, and has what it was sent
    uint64_t acked[2];
    uint64_t end_by_ms;  // the end waits for the source until then; 0: it does not
    struct watch *prev, *next;
};

struct nl_watches {
    struct nl_server *server;
    struct watch *all;
    uint64_t count;
};

struct nl_watches *nl_watches_new(struct nl_server *server) {
    struct nl_watches *watches = calloc(1, sizeof *watches);
    if (watches != NULL) {
        watches->server = server;
    }
    return watches;
}

void nl_watches_free(struct nl_watches *watches) {
    assert(watches->all == NULL);
    free(watches);
}

uint64_t nl_watches_count(const struct nl_watches *watches) {
    return watches->count + watches->server->control->n_run_watches;
}

static struct nl_server *server_of(const struct watch *w) {
    return w->owner->server;
}

static void wake(struct watch *w) {
    nl_defer_post(&server_of(w)->defer, &w->turn);
}

// ---- end -------------------------------------------------------------------

static void on_timer_closed(uv_handle_t *handle) {
    struct watch *w = handle->data;
    free(w->task_id);
    free(w->agent_id);
    free(w);
}

static void watch_free(struct watch *w) {
    struct nl_server *server = server_of(w);
    nl_defer_cancel(&server->defer, &w->turn);
    nl_topics_leave(server->task_topics, &w->on_task);
    nl_topics_leave(server->agent_topics, &w->on_agent);
    nl_reach_leave(&w->on_reach);
    nl_output_close(w->reader);
    nl_chunks_clear(&w->chunks);
    nl_watch_core_close(&w->core);
    DL_DELETE(w->owner->all, w);
    w->owner->count--;
    uv_close((uv_handle_t *)&w->timer, on_timer_closed);
}

static void finish(struct watch *w, enum nl_rpc_code code, const char *text) {
    w->finished = true;
    nl_output_close(w->reader);
    w->reader = NULL;
    nl_rpc_call_finish(w->call, code, text);
}

// Ends the call with `text` and the offsets of the first bytes that were not sent.
static void finish_with_offsets(struct watch *w, enum nl_rpc_code code, const char *text) {
    uint64_t at[2] = {w->core.next[0], w->core.next[1]};
    for (const struct nl_chunk *chunk = w->chunks.head; chunk != NULL; chunk = chunk->next) {
        at[chunk->stream] = chunk->offset < at[chunk->stream] ? chunk->offset : at[chunk->stream];
    }
    char message[NL_REACH_TEXT + 160];
    nl_text_format(message, sizeof message,
                   "%s; resume attempt %" PRIu32 " at stdout %" PRIu64 ", stderr %" PRIu64, text,
                   w->core.attempt, at[NL_STDOUT], at[NL_STDERR]);
    finish(w, code, message);
}

// The readers behind a local call each have their own position, so they are given no offsets.
static void finish_unavailable(struct watch *w, const char *text) {
    if (w->core.output && !nl_rpc_call_is_local(w->call)) {
        finish_with_offsets(w, NL_RPC_UNAVAILABLE, text);
    } else {
        finish(w, NL_RPC_UNAVAILABLE, text);
    }
}

// ---- events to the client --------------------------------------------------

// false: no room now, on_writable wakes the watch; or the call is over.
static bool send_event(struct watch *w, Nodelink__V1__WatchTaskEvent *event) {
    Nodelink__V1__ReplyHeader header;
    nl_control_header(server_of(w), &header);
    header.stale = w->stale;
    event->header = &header;
    event->attempt = w->core.attempt;
    int rv = nl_rpc_call_send(w->call, &event->base);
    w->blocked = rv == NL_EFULL;
    w->blocked_since_ms = nl_clock_mono_ms();
    if (rv == NL_ETOOBIG) {
        finish(w, NL_RPC_INTERNAL, "an event is too large to be sent");
    }
    return rv == NL_OK;
}

static void acknowledge(struct watch *w, uint64_t stdout_offset, uint64_t stderr_offset) {
    const uint64_t offset[] = {stdout_offset, stderr_offset};
    for (int i = 0; i < 2; i++) {
        uint64_t at = offset[i] < w->core.next[i] ? offset[i] : w->core.next[i];
        w->acked[i] = at > w->acked[i] ? at : w->acked[i];
    }
    nl_output_acknowledge(w->reader, w->acked);
}

static bool send_piece(struct watch *w, enum nl_stream stream, uint64_t offset, const uint8_t *data,
                       size_t len) {
    Nodelink__V1__WatchTaskEvent event = NODELINK__V1__WATCH_TASK_EVENT__INIT;
    ProtobufCBinaryData bytes = {len, (uint8_t *)(uintptr_t)data};
    // gRPC's own window can grow without limit, and the client would have to buffer all of it.
    if (w->reports_progress && w->sent - w->received >= NL_WINDOW_MAX) {
        w->blocked = true;
        w->blocked_since_ms = nl_clock_mono_ms();
        return false;
    }
    if (stream == NL_STDOUT) {
        event.stdout_offset = offset;
        event.stdout = bytes;
    } else {
        event.stderr_offset = offset;
        event.stderr = bytes;
    }
    bool sent = send_event(w, &event);
    w->sent += sent ? len : 0;
    if (sent && w->acks_on_send) {
        acknowledge(w, stream == NL_STDOUT ? offset + len : 0,
                    stream == NL_STDERR ? offset + len : 0);
    }
    return sent;
}

static bool send_chunks(struct watch *w) {
    while (w->chunks.head != NULL) {
        struct nl_chunk *chunk = w->chunks.head;
        if (!send_piece(w, chunk->stream, chunk->offset, chunk->data, chunk->len)) {
            return false;
        }
        size_t len = chunk->len;
        nl_chunks_pop(&w->chunks);
        if (w->reader != NULL) {
            nl_output_credit(w->reader, len);
        }
    }
    return true;
}

static bool send_task(struct watch *w, const struct nl_task *task) {
    struct nl_who who;
    struct nl_shown_task shown;
    Nodelink__V1__WatchTaskEvent event = NODELINK__V1__WATCH_TASK_EVENT__INIT;
    nl_auth_caller(server_of(w), w->call, &who);
    nl_shown_task_open(nl_cluster_state(server_of(w)->cluster), &who, task, &shown);
    event.task = &shown.record;
    bool sent = send_event(w, &event);
    if (sent) {
        w->version = task->version;
        w->wait = shown.record.wait != NULL ? shown.record.wait->kind : NL_WAIT(NONE);
    }
    nl_shown_task_close(&shown);
    return sent;
}

// A change of the agent can give a task another reason to wait without changing its version.
static bool has_new_wait(const struct watch *w, const struct nl_task *task) {
    if (task->state > NL_TASK_DISPATCHED) {
        return false;
    }
    Nodelink__V1__WaitKind kind =
        nl_task_wait_kind(nl_cluster_state(server_of(w)->cluster), task, nl_clock_wall_ms());
    return kind != NL_WAIT(NONE) && kind != w->wait;
}

static bool send_gap(struct watch *w, const struct nl_watch_gap *gap, bool end) {
    Nodelink__V1__WatchTaskEvent event = NODELINK__V1__WATCH_TASK_EVENT__INIT;
    Nodelink__V1__WatchGap message = NODELINK__V1__WATCH_GAP__INIT;
    message.stdout_from = gap->from[NL_STDOUT];
    message.stdout_to = gap->to[NL_STDOUT];
    message.stderr_from = gap->from[NL_STDERR];
    message.stderr_to = gap->to[NL_STDERR];
    message.reason = w->core.why;
    event.gap = &message;
    event.end = end;
    nl_log(NL_LOG_WARN, "watch", "gap", "task", w->task_id, "why", w->core.why, NULL);
    return send_event(w, &event);
}

static bool send_close(struct watch *w) {
    Nodelink__V1__WatchTaskEvent event = NODELINK__V1__WATCH_TASK_EVENT__INIT;
    event.stdout_closed = true;
    w->close_due = !send_event(w, &event);
    return !w->close_due;
}

static bool send_end(struct watch *w) {
    Nodelink__V1__WatchTaskEvent event = NODELINK__V1__WATCH_TASK_EVENT__INIT;
    Nodelink__V1__WatchTotals totals = NODELINK__V1__WATCH_TOTALS__INIT;
    uint64_t bytes[2];
    if (w->core.no_follow && nl_watch_core_totals(&w->core, bytes)) {
        totals.stdout_bytes = bytes[NL_STDOUT];
        totals.stderr_bytes = bytes[NL_STDERR];
        event.totals = &totals;
    }
    event.end = true;
    return send_event(w, &event);
}

// ---- the source ------------------------------------------------------------

// What nothing waits before goes on as it came; the rest is copied until there is room.
static int pass_on(struct watch *w, enum nl_stream stream, uint64_t offset, const uint8_t *data,
                   size_t len) {
    bool at_once = w->chunks.head == NULL && !w->blocked && !w->gap_due && !w->finished &&
                   len <= NL_OUTPUT_CHUNK_MAX;
    if (at_once && send_piece(w, stream, offset, data, len)) {
        nl_output_credit(w->reader, len);
        return NL_OK;
    }
    return w->finished ? NL_OK : nl_chunks_add(&w->chunks, stream, offset, data, len);
}

static void on_data(void *user, enum nl_stream stream, uint64_t offset, const uint8_t *data,
                    size_t len) {
    struct watch *w = user;
    size_t received = len;
    enum nl_watch_chunk verdict = nl_watch_core_chunk(&w->core, (int)stream, &offset, &data, &len);
    if (verdict == NL_WATCH_NEW && pass_on(w, stream, offset, data, len) == NL_OK) {
        if (received > len && w->reader != NULL) {
            nl_output_credit(w->reader, received - len);
        }
    } else if (verdict == NL_WATCH_OLD) {
        nl_output_credit(w->reader, received);
    } else if (verdict == NL_WATCH_HOLE) {
        struct nl_output_end end = {.why = NL_OUTPUT_BROKEN, .message = "bytes were left out"};
        struct nl_watch_gap none;
        nl_output_close(w->reader);
        w->reader = NULL;
        nl_watch_core_ended(&w->core, nl_clock_mono_ms(), &end, &none);
    } else {  // cut off with an offset to resume at: nothing after it was delivered
        nl_output_close(w->reader);
        w->reader = NULL;
        finish(w, NL_RPC_RESOURCE_EXHAUSTED, "failed: this node is out of memory; resume");
    }
    wake(w);
}

static void on_stdout_closed(void *user) {
    struct watch *w = user;
    w->close_due = true;
    wake(w);
}

static void on_end(void *user, const struct nl_output_end *end) {
    struct watch *w = user;
    w->reader = NULL;
    if (w->gap_due) {
        // Damaged or cut output is noticed at its last byte, so its report can still be waiting.
        nl_watch_core_abandoned(&w->core);
    } else {
        w->gap_due = nl_watch_core_ended(&w->core, nl_clock_mono_ms(), end, &w->gap);
    }
    wake(w);
}

static const struct nl_agent *agent_of(const struct watch *w) {
    return nl_state_agent(nl_cluster_state(server_of(w)->cluster), w->agent_id);
}

static struct nl_output_request make_request(const struct watch *w) {
    return (struct nl_output_request){.task_id = w->task_id,
                                      .attempt = w->core.attempt,
                                      .offset = {w->core.next[0], w->core.next[1]},
                                      .now = w->core.no_follow && !w->core.terminal,
                                      .report_close = w->report_close,
                                      .reads_secrets = w->core.reads_secrets,
                                      .acks = w->acks,
                                      .acked = {w->acked[0], w->acked[1]}};
}

static void open_source(struct watch *w) {
    static const struct nl_output_events events = {
        .on_data = on_data, .on_stdout_closed = on_stdout_closed, .on_end = on_end};
    const struct nl_output_request request = make_request(w);
    int rv = nl_output_open(server_of(w)->outputs, &request, false, &events, w, &w->reader);
    if (rv == NL_OK) {
        nl_watch_core_opened(&w->core);
    } else {
        nl_watch_core_not_opened(&w->core, nl_clock_mono_ms(), rv);
    }
}

// The end of the output, from the state: no agent is needed for it.
static void take_tail(struct watch *w, const struct nl_task *task) {
    struct nl_tail tail;
    int rv = nl_tail_open(task->tail, &tail);
    if (rv != NL_OK) {
        nl_log(NL_LOG_WARN, "watch", "tail not usable", "task", w->task_id, "why", nl_strerror(rv),
               NULL);
        nl_watch_core_no_tail(&w->core);
        return;
    }
    for (int i = 0; rv == NL_OK && i < 2; i++) {
        uint64_t offset = tail.offset[i];
        const uint8_t *data = tail.data[i];
        size_t len = tail.len[i];
        if (nl_watch_core_chunk(&w->core, i, &offset, &data, &len) == NL_WATCH_NEW) {
            rv = nl_chunks_add(&w->chunks, (enum nl_stream)i, offset, data, len);
        }
    }
    nl_tail_close(&tail);
    if (rv != NL_OK) {
        finish(w, NL_RPC_RESOURCE_EXHAUSTED, "failed: this node is out of memory; resume");
    }
    wake(w);
}

// ---- unreachable nodes -----------------------------------------------------

// A call to a node that has lost power or its network stays open for many seconds.
static void abandon_useless_source(struct watch *w) {
    uint64_t node = w->reader != NULL ? nl_output_remote_node(w->reader) : 0;
    if (node == 0) {
        return;
    }
    const struct nl_agent *agent = agent_of(w);
    enum nl_reach_state state = nl_reach_check(nl_node_life_reach(server_of(w)->life), node);
    bool left = agent == NULL || agent->owner != node;
    // A node keeps the output that a stock agent pushed to it, even after the agent has left.
    bool moved = left && agent != NULL && agent->extended && agent->owner != 0;
    if (moved || state == NL_REACH_BLOCKED || (left && state == NL_REACH_SILENT)) {
        nl_output_close(w->reader);
        w->reader = NULL;
        nl_watch_core_abandoned(&w->core);
    }
}

static bool can_serve(const struct watch *w, const struct nl_task *task, char why[NL_REACH_TEXT]) {
    struct nl_server *server = server_of(w);
    struct nl_reach *reach = nl_node_life_reach(server->life);
    bool awaits_state = !w->core.no_follow && (!nl_task_is_terminal(task->state) || w->core.away);
    if (awaits_state && nl_reach_is_cut_off(reach, why)) {
        return false;
    }
    if (!nl_watch_core_needs_source(&w->core)) {
        return true;
    }
    const struct nl_output_request request = make_request(w);
    uint64_t node = nl_output_source_node(server->outputs, &request);
    return !nl_reach_is_blocked(reach, node, w->agent_id, why);
}

// Returns whether the call was ended.
static bool end_if_unserved(struct watch *w, const struct nl_task *task) {
    char why[NL_REACH_TEXT], text[NL_REACH_TEXT + 64];
    if (w->finished || can_serve(w, task, why)) {
        return false;
    }
    nl_text_format(text, sizeof text, "failed: %s; continue on another node", why);
    finish_unavailable(w, text);
    return true;
}

// ---- the turn --------------------------------------------------------------

static void go_on(struct watch *w) {
    // The source can still be open: all of its bytes may arrive before its end does.
    nl_output_close(w->reader);
    w->reader = NULL;
    nl_watch_core_advance(&w->core);
    w->acked[0] = w->acked[1] = 0;
    wake(w);
}

// Of an attempt that another one followed the gap is not the end.
static void end_with_gap(struct watch *w) {
    struct nl_watch_gap gap;
    nl_watch_core_rest(&w->core, &gap);
    bool last = !w->core.followed;
    if (!send_gap(w, &gap, last)) {
        return;
    }
    if (last) {
        finish(w, NL_RPC_OK, "");
    } else {
        go_on(w);
    }
}

// Closing the source now would lose the last acknowledgement, which lets the agent free the output.
// The agent ends the source when it has received it.
static bool awaits_last_ack(struct watch *w, const struct nl_task *task) {
    if (!w->acks || w->reader == NULL || w->reader->acknowledge == NULL ||
        w->sent < (nl_output_is_streamed(task->spec) ? 1 : NL_OUTPUT_ACK_BYTES)) {
        return false;
    }
    bool all =
        w->acks_on_send || (w->acked[0] >= w->core.next[0] && w->acked[1] >= w->core.next[1]);
    if (all && w->end_by_ms == 0) {
        w->end_by_ms = nl_clock_mono_ms() + LAST_ACK_MS;
    }
    return !all || nl_clock_mono_ms() < w->end_by_ms;
}

// An orphan's output ends just before its late result is recorded. A follower needs both.
static bool awaits_late_result(struct watch *w, const struct nl_task *task) {
    if (!w->core.output || w->core.no_follow || w->core.attempt != task->attempt ||
        nl_task_late_mark(nl_cluster_state(server_of(w)->cluster), task) != NL_RUN_BEGUN) {
        return false;
    }
    if (w->end_by_ms == 0) {
        w->end_by_ms = nl_clock_mono_ms() + LATE_RESULT_MS;
    }
    return nl_clock_mono_ms() < w->end_by_ms;
}

// false: nothing more to do in this turn.
static bool step(struct watch *w, const struct nl_task *task) {
    switch (nl_watch_core_next(&w->core, nl_clock_mono_ms())) {
        case NL_WATCH_OPEN:
            open_source(w);
            return true;
        case NL_WATCH_TAIL:
            take_tail(w, task);
            return false;
        case NL_WATCH_TAIL_GAP:
            nl_watch_core_to_tail(&w->core, &w->gap);
            w->gap_due = true;
            wake(w);
            return false;
        case NL_WATCH_CUT:
            nl_watch_core_cut(&w->core, &w->gap);
            w->gap_due = true;
            wake(w);
            return false;
        case NL_WATCH_NEXT:
            go_on(w);
            return false;
        case NL_WATCH_END:
            if (!awaits_last_ack(w, task) && !awaits_late_result(w, task) && send_end(w)) {
                finish(w, NL_RPC_OK, "");
            }
            return false;
        case NL_WATCH_GAP_END:
            end_with_gap(w);
            return false;
        case NL_WATCH_UNAVAILABLE:
            finish(w, NL_RPC_UNAVAILABLE,
                   "failed: the task's agent is not connected, so its output can't be read now; "
                   "follow, or try again when it is back");
            return false;
        case NL_WATCH_WAIT:
            return false;
    }
    return false;
}

static void on_timer(uv_timer_t *timer) {
    wake(timer->data);
}

static void arm(struct watch *w) {
    uint64_t now = nl_clock_mono_ms(), at = nl_watch_core_deadline(&w->core);
    if (w->blocked) {
        at = w->blocked_since_ms + server_of(w)->settings->reader_timeout_ms;
    } else if (w->end_by_ms != 0) {
        at = w->end_by_ms;
    }
    if (at == UINT64_MAX || w->finished) {
        uv_timer_stop(&w->timer);
        return;
    }
    uv_update_time(server_of(w)->loop);
    uv_timer_start(&w->timer, on_timer, at > now ? at - now : 1, 0);
}

static void look_at_task(struct watch *w, const struct nl_task *task) {
    const struct nl_agent *agent = agent_of(w);
    bool lost = agent == NULL || agent->connection == NL_AGENT_LOST ||
                agent->connection == NL_AGENT_DELETED;
    nl_watch_core_task(&w->core, task, lost);
    if (agent != NULL && agent->epoch != w->epoch) {
        w->epoch = agent->epoch;
        nl_watch_core_agent_moved(&w->core);
    }
}

static void run(struct watch *w) {
    const struct nl_task *task = nl_state_task(nl_cluster_state(server_of(w)->cluster), w->task_id);
    if (task == NULL) {
        finish(w, NL_RPC_NOT_FOUND, "the task was pruned");
        return;
    }
    if (nl_id_is_reused(w->created_ms, task->created_ms)) {  // while the reader was stalled
        finish(w, NL_RPC_NOT_FOUND, NL_TASK_ID_REUSED);
        return;
    }
    w->created_ms = task->created_ms;
    look_at_task(w, task);
    abandon_useless_source(w);
    // A client takes any event as progress. With no other node to try, it would retry forever.
    if (w->version == 0 && end_if_unserved(w, task)) {
        return;
    }
    if ((task->version != w->version || has_new_wait(w, task)) && !send_task(w, task)) {
        return;
    }
    if (!send_chunks(w)) {
        return;
    }
    if (w->gap_due) {
        if (!send_gap(w, &w->gap, false)) {
            return;
        }
        w->gap_due = false;
    }
    if (w->close_due && !send_close(w)) {
        return;
    }
    while (!end_if_unserved(w, task) && !w->finished && step(w, task)) {
    }
}

// A reader that takes nothing holds a window here, and at its bound the spool of the task: it is
// cut off, and may come again.
static void check_reader(struct watch *w) {
    uint64_t limit = server_of(w)->settings->reader_timeout_ms;
    if (nl_clock_mono_ms() < w->blocked_since_ms + limit) {
        return;
    }
    char text[80];
    snprintf(text, sizeof text, "failed: the client read nothing for %" PRIu64 " ms", limit);
    nl_log(NL_LOG_WARN, "watch", "reader cut off", "task", w->task_id, "peer",
           nl_rpc_call_peer(w->call), NULL);
    finish_with_offsets(w, NL_RPC_RESOURCE_EXHAUSTED, text);
}

static void on_turn(struct nl_defer_item *item) {
    struct watch *w = NL_CONTAINER(item, struct watch, turn);
    if (w->call == NULL) {
        watch_free(w);
        return;
    }
    if (!w->finished && w->blocked) {
        check_reader(w);
    } else if (!w->finished) {
        run(w);
    }
    arm(w);
}

// ---- the call --------------------------------------------------------------

static void on_writable(struct nl_rpc_call *call, void *user) {
    (void)call;
    struct watch *w = user;
    w->blocked = false;
    wake(w);
}

static void on_progress(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    struct watch *w = user;
    const Nodelink__V1__WatchTaskRequest *request = (const void *)message;
    uint64_t received = request->stdout_offset;
    if (w->acks && request->ack != NULL && request->attempt == w->core.attempt) {
        acknowledge(w, request->ack->stdout_offset, request->ack->stderr_offset);
        wake(w);
    }
    if (received > w->received && received <= w->sent) {
        w->received = received;
        on_writable(call, w);
    }
    nl_rpc_message_free(message);
}

static void on_closed(struct nl_rpc_call *call, void *user, const struct nl_rpc_status *status) {
    (void)status;
    struct watch *w = user;
    w->call = NULL;
    w->finished = true;
    nl_rpc_call_unref(call);
    wake(w);
}

static void task_changed(struct nl_topic_listener *listener) {
    wake(NL_CONTAINER(listener, struct watch, on_task));
}

static void agent_changed(struct nl_topic_listener *listener) {
    struct watch *w = NL_CONTAINER(listener, struct watch, on_agent);
    nl_watch_core_agent_changed(&w->core);
    wake(w);
}

static void reach_changed(struct nl_reach_listener *listener) {
    wake(NL_CONTAINER(listener, struct watch, on_reach));
}

static struct watch *watch_new(struct nl_watches *watches, const struct nl_task *task) {
    struct watch *w = calloc(1, sizeof *w);
    if (w == NULL) {
        return NULL;
    }
    w->owner = watches;
    w->created_ms = task->created_ms;
    w->turn.run = on_turn;
    w->on_task.changed = task_changed;
    w->on_agent.changed = agent_changed;
    w->task_id = strdup(task->id);
    w->agent_id = strdup(task->spec->agent_id);
    if (w->task_id == NULL || w->agent_id == NULL ||
        nl_topics_listen(watches->server->task_topics, w->task_id, &w->on_task) != NL_OK ||
        nl_topics_listen(watches->server->agent_topics, w->agent_id, &w->on_agent) != NL_OK) {
        nl_topics_leave(watches->server->task_topics, &w->on_task);
        free(w->task_id);
        free(w->agent_id);
        free(w);
        return NULL;
    }
    nl_reach_listen(nl_node_life_reach(watches->server->life), &w->on_reach, reach_changed);
    uv_timer_init(watches->server->loop, &w->timer);
    w->timer.data = w;
    DL_APPEND(watches->all, w);
    watches->count++;
    return w;
}

static bool reads_secrets(const struct watch *w, const struct nl_task *task) {
    struct nl_who who;
    if (nl_rpc_call_metadata(w->call, NL_METADATA_NO_SECRETS) != NULL) {
        return false;
    }
    nl_auth_caller(server_of(w), w->call, &who);
    return nl_access_reads_secrets(nl_cluster_state(server_of(w)->cluster), &who, task);
}

static void start(struct nl_watches *watches, struct nl_rpc_call *call,
                  const Nodelink__V1__WatchTaskRequest *request, const struct nl_task *task) {
    static const struct nl_rpc_handler handler = {
        .on_message = on_progress, .on_writable = on_writable, .on_closed = on_closed};
    struct watch *w = watch_new(watches, task);
    if (w == NULL) {
        nl_control_no_memory(call);
        return;
    }
    uint64_t offset[2] = {request->stdout_offset, request->stderr_offset};
    nl_watch_core_init(&w->core, request->output, request->no_follow, offset);
    nl_watch_core_verify(&w->core);
    w->core.attempt = request->attempt;
    w->core.only_attempt = request->only_attempt;
    nl_rpc_call_ref(call);
    w->call = call;
    w->core.reads_secrets = request->output && reads_secrets(w, task);
    w->stale = request->stale;
    w->report_close = request->report_close;
    w->reports_progress = request->reports_progress;
    nl_rpc_call_set_handler(call, &handler, w);
    // A look at the output of a running task does not consume it.
    w->acks = request->ack != NULL && (!request->no_follow || !nl_watch_output_may_grow(task));
    w->acks_on_send =
        w->acks && (nl_rpc_call_is_local(call) || NL_FAILPOINT("planted.sent_is_received"));
    memcpy(w->acked, offset, sizeof offset);
    if (!nl_rpc_call_is_local(call) && (request->reports_progress || request->ack != NULL)) {
        nl_rpc_call_read_more(call);
    }
    wake(w);
}

// The task may have been unknown here when the call was let in. False: the call is ended.
static bool is_allowed(struct nl_control_op *op, const struct nl_task *task, bool output) {
    struct nl_server *server = op->control->server;
    const struct nl_wish wish = {
        .verb = output ? "output" : "view", .agent = task->spec->agent_id, .task = task};
    nl_auth_caller(server, op->call, &op->who);
    // nl_authorize reports the refusal. An allowed read is in the audit log already.
    return nl_access_allows(nl_cluster_state(server->cluster), &op->who, &wish, NULL, NULL) ||
           nl_authorize(server, op->call, &op->who, &wish);
}

bool nl_watches_admit(const struct nl_control_op *op) {
    struct nl_server *server = op->control->server;
    if (nl_watches_count(op->control->watches) >= server->settings->watches_max) {
        nl_figures_reject(&server->figures, NL_REJECT_WATCHES_MAX);
        nl_control_fail(op->call, NL_RPC_RESOURCE_EXHAUSTED,
                        "failed: this node has reached its limit of output readers: %" PRIu64
                        " (watches-max); try another",
                        server->settings->watches_max);
    } else if (server->draining) {
        nl_control_fail(op->call, NL_RPC_UNAVAILABLE, "failed: this node is stopping");
    } else if (!nl_auth_client_may_stay(server, op->call)) {
        nl_control_fail(op->call, NL_RPC_UNAUTHENTICATED, NL_WATCH_REVOKED);
    } else {
        return true;
    }
    return false;
}

// Linearizable: the first event is not older than the call.
static void watch_ready(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    (void)header;
    const Nodelink__V1__WatchTaskRequest *request = (const void *)op->request;
    struct nl_watches *watches = op->control->watches;
    struct nl_server *server = watches->server;
    const struct nl_task *task = nl_state_task(nl_cluster_state(server->cluster), request->task_id);
    if (nl_rpc_call_is_closed(op->call)) {
        return;
    }
    if (task == NULL) {
        nl_control_fail(
            op->call, NL_RPC_NOT_FOUND,
            "no task %s (never submitted, pruned after its retention time, or lost in a restore)",
            request->task_id);
    } else if (request->attempt > task->attempt &&
               (nl_task_is_terminal(task->state) || request->attempt > task->spec->attempts)) {
        nl_control_fail(op->call, NL_RPC_NOT_FOUND, "task %s has no attempt %" PRIu32,
                        request->task_id, request->attempt);
    } else if (nl_watches_admit(op) && is_allowed(op, task, request->output)) {
        start(watches, op->call, request, task);
    }
}

void nl_watches_read(struct nl_control_op *op, bool stale, uint64_t min_index, nl_read_done ready) {
    char why[NL_REACH_TEXT];
    if (!stale && nl_reach_is_cut_off(nl_node_life_reach(op->control->server->life), why)) {
        nl_control_op_fail(op, NL_RPC_UNAVAILABLE, "failed: %s; try another node", why);
        return;
    }
    Nodelink__V1__ReadOptions options = NODELINK__V1__READ_OPTIONS__INIT;
    options.min_index = min_index;
    options.stale = stale;
    nl_control_read(op, &options, ready);
}

void nl_control_watch(struct nl_control_op *op) {
    const Nodelink__V1__WatchTaskRequest *request = (const void *)op->request;
    if (nl_control_id_ok(op, "task_id", request->task_id)) {
        nl_watches_read(op, request->stale, request->min_index, watch_ready);
    }
}

void nl_watches_end(struct nl_watches *watches, const char *text) {
    struct watch *w;
    DL_FOREACH (watches->all, w) {
        if (!w->finished) {
            finish_unavailable(w, text);
        }
    }
    nl_run_watches_end(watches->server->control, text);
}

static bool may_stay(const struct watch *w) {
    const struct nl_server *server = server_of(w);
    const struct nl_wish wish = {
        .verb = w->core.output ? "output" : "view",
        .agent = w->agent_id,
        .task = server->cluster != NULL
                    ? nl_state_task(nl_cluster_state(server->cluster), w->task_id)
                    : NULL};
    return nl_authorize_stream(server, w->call, &wish);
}

// A reader who is no longer an administrator continues like any other reader.
static void recheck_secrets(struct watch *w) {
    const struct nl_cluster *cluster = server_of(w)->cluster;
    const struct nl_task *task =
        cluster != NULL ? nl_state_task(nl_cluster_state(cluster), w->task_id) : NULL;
    if (task != NULL && !reads_secrets(w, task)) {
        w->core.reads_secrets = false;
        nl_output_close(w->reader);
        w->reader = NULL;
        nl_watch_core_abandoned(&w->core);
        wake(w);
    }
}

void nl_watches_recheck(struct nl_watches *watches) {
    struct watch *w;
    DL_FOREACH (watches->all, w) {
        if (!w->finished && !may_stay(w)) {
            finish(w, NL_RPC_UNAUTHENTICATED, NL_WATCH_REVOKED);
        } else if (!w->finished && w->core.reads_secrets) {
            recheck_secrets(w);
        }
    }
    nl_run_watches_recheck(watches->server->control);
}
