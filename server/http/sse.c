#include "server/http/sse.h"

#include <assert.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <utlist.h>

#include "common/base/err.h"
#include "common/base/json_text.h"
#include "common/base/text.h"
#include "common/json/view.h"
#include "common/proto/messages.h"
#include "server/control/control.h"
#include "server/http/call.h"
#include "server/node/node_life.h"

enum { KEEPALIVE_MS = 10000, FLUSH_MS = 40, WAIT_MS = 10000, DATA_MAX = 512 };

struct nl_sse {
    struct nl_server *server;
    struct nl_sse_sub *subs;
    uint64_t count;
    struct nl_defer_item turn;
    uv_timer_t keepalive;
    bool stopping, closed;
};

// ---- life ------------------------------------------------------------------

static bool is_cut_off(const struct nl_sse *sse, char text[DATA_MAX]) {
    char why[NL_REACH_TEXT];
    if (!nl_reach_is_cut_off(nl_node_life_reach(sse->server->life), why)) {
        return false;
    }
    nl_text_format(text, DATA_MAX, "failed: %s; continue on another node", why);
    return true;
}

// The events of a task have no `changed`. They end when their feed does.
static void on_turn(struct nl_defer_item *item) {
    char why[DATA_MAX];
    struct nl_sse *sse = NL_CONTAINER(item, struct nl_sse, turn);
    struct nl_sse_sub *sub, *next;
    bool cut_off = is_cut_off(sse, why);
    DL_FOREACH_SAFE (sse->subs, sub, next) {
        if (sub->live && sub->kind->changed != NULL && sse->server->cluster != NULL) {
            sub->kind->changed(sub);
            if (cut_off && !sub->stale) {
                nl_sse_break(sub, why);
            }
        }
    }
}

// The id lets who hears of nothing that matches keep up with what is remembered.
static void on_keepalive(uv_timer_t *timer) {
    struct nl_sse *sse = timer->data;
    struct nl_sse_sub *sub, *next;
    DL_FOREACH_SAFE (sse->subs, sub, next) {
        char id[NL_CURSOR_TEXT], text[NL_CURSOR_TEXT + 32];
        if (sub->live && sub->kind->keep_up != NULL && sse->server->cluster != NULL) {
            sub->kind->keep_up(sub);
        }
        if (sub->live && !sub->said && !sub->blocked) {
            nl_sse_format_cursor(sub, &sub->at, id);
            int n = snprintf(text, sizeof text, ": keepalive\nid: %s\n\n", id);
            nl_http_stream_write(sub->request, text, (size_t)n);
        }
        sub->said = false;
    }
}

struct nl_sse *nl_sse_new(struct nl_server *server) {
    struct nl_sse *sse = calloc(1, sizeof *sse);
    if (sse == NULL) {
        return NULL;
    }
    sse->server = server;
    sse->turn.run = on_turn;
    uv_timer_init(server->loop, &sse->keepalive);
    sse->keepalive.data = sse;
    uv_timer_start(&sse->keepalive, on_keepalive, KEEPALIVE_MS, KEEPALIVE_MS);
    uv_unref((uv_handle_t *)&sse->keepalive);
    return sse;
}

static void on_timer_closed(uv_handle_t *handle) {
    struct nl_sse *sse = handle->data;
    sse->closed = true;
}

static bool is_of_task(const struct nl_sse_kind *kind) {
    return kind->changed == NULL;
}

// The events of everything have no last one: they are complete wherever they end. Those of a task
// that has not ended are broken off with the server's other streams.
static void end_endless(struct nl_sse *sse) {
    struct nl_sse_sub *sub;
    DL_FOREACH (sse->subs, sub) {
        if (sub->live && !is_of_task(sub->kind)) {
            nl_http_stream_end(sub->request);
        }
    }
}

void nl_sse_stop(struct nl_sse *sse) {
    if (!sse->stopping) {
        sse->stopping = true;
        end_endless(sse);
        nl_defer_cancel(&sse->server->defer, &sse->turn);
        uv_close((uv_handle_t *)&sse->keepalive, on_timer_closed);
    }
}

bool nl_sse_idle(const struct nl_sse *sse) {
    return sse->closed && sse->subs == NULL;
}

void nl_sse_free(struct nl_sse *sse) {
    if (sse != NULL) {
        assert(nl_sse_idle(sse));
        free(sse);
    }
}

struct nl_server *nl_sse_server(const struct nl_sse *sse) {
    return sse->server;
}

void nl_sse_wake(struct nl_sse *sse) {
    if (sse->subs != NULL && !sse->stopping) {
        nl_defer_post(&sse->server->defer, &sse->turn);
    }
}

void nl_sse_recheck(struct nl_sse *sse) {
    struct nl_sse_sub *sub, *next;
    DL_FOREACH_SAFE (sse->subs, sub, next) {
        if (sub->live && sub->kind->keep_up != NULL && sse->server->cluster != NULL) {
            sub->kind->keep_up(sub);
        }
    }
}

// ---- start -----------------------------------------------------------------

static void sub_free(struct nl_sse_sub *sub) {
    DL_DELETE(sub->sse->subs, sub);
    sub->sse->count--;
    nl_reach_leave(&sub->on_reach);
    nl_http_request_unref(sub->request);
    sub->kind->free(sub);
}

static void on_writable(struct nl_http_request *request, void *user) {
    struct nl_sse_sub *sub = user;
    (void)request;
    sub->blocked = false;
    if (sub->sse->server->cluster != NULL) {
        sub->kind->writable(sub);
    }
}

static void on_closed(struct nl_http_request *request, void *user) {
    (void)request;
    sub_free(user);
}

static void on_reach_changed(struct nl_reach_listener *listener) {
    nl_sse_wake(NL_CONTAINER(listener, struct nl_sse_sub, on_reach)->sse);
}

void nl_sse_begin(struct nl_sse_sub *sub) {
    static const struct nl_http_stream_events events = {on_writable, on_closed};
    sub->live = true;
    nl_reach_listen(nl_node_life_reach(sub->sse->server->life), &sub->on_reach, on_reach_changed);
    nl_http_set_header(sub->request, "Nodelink-Node", sub->sse->server->settings->node_name);
    nl_http_stream_begin(sub->request, "text/event-stream", FLUSH_MS, &events, sub);
}

static void start_now(struct nl_sse_sub *sub) {
    if (!nl_http_request_is_closed(sub->request)) {
        sub->kind->ready(sub);
    }
    if (!sub->live) {
        sub_free(sub);
    }
}

static void refuse_read(struct nl_sse_sub *sub, int result) {
    nl_http_fail(sub->request, 503, "UNAVAILABLE", "ask another node, or ?stale=true",
                 "failed: no quorum: node %s could not confirm that it is up to date (%s)",
                 sub->sse->server->settings->node_name, nl_strerror(result));
    sub_free(sub);
}

static void on_read(void *user, int result, uint64_t index, uint64_t term) {
    struct nl_sse_sub *sub = user;
    struct nl_server *server = sub->sse->server;
    (void)index;
    (void)term;
    server->control->operations--;
    if (result != NL_OK || server->cluster == NULL) {
        refuse_read(sub, result != NL_OK ? result : NL_ECANCELED);
    } else {
        start_now(sub);
    }
}

static uint32_t tag_for_cursors(const struct nl_cluster *cluster) {
    return cluster != nullptr ? nl_cursor_tag(nl_cluster_incarnation(cluster)) : 0;
}

void nl_sse_format_cursor(const struct nl_sse_sub *sub, const struct nl_cursor *at,
                          char out[NL_CURSOR_TEXT]) {
    struct nl_cursor cursor = *at;
    cursor.tag = tag_for_cursors(sub->sse->server->cluster);
    nl_cursor_format(&cursor, out);
}

static bool is_from_another_incarnation(const struct nl_cursor *at,
                                        const struct nl_cluster *cluster) {
    return at->index != 0 && at->tag != tag_for_cursors(cluster);
}

static void wait_until_ready(struct nl_sse_sub *sub) {
    struct nl_server *server = sub->sse->server;
    struct nl_cluster *cluster = server->cluster;
    char why[DATA_MAX];
    int rv;
    sub->restored = is_from_another_incarnation(&sub->at, cluster);
    // An EventSource gives up after an error status, so a resumed stream starts and then breaks.
    if (sub->resumed ? nl_state_index(nl_cluster_state(cluster)) >= sub->at.index : sub->stale) {
        if (is_cut_off(sub->sse, why)) {
            nl_sse_wake(sub->sse);
        }
        start_now(sub);
        return;
    }
    if (is_cut_off(sub->sse, why)) {
        nl_http_fail(sub->request, 503, "UNAVAILABLE", "ask another node, or ?stale=true", "%s",
                     why);
        sub_free(sub);
        return;
    }
    if (sub->resumed && !sub->restored) {
        rv = nl_cluster_wait_applied(cluster, sub->at.index, WAIT_MS, on_read, sub);
    } else {
        rv = nl_cluster_read(cluster, WAIT_MS, on_read, sub);
    }
    if (rv == NL_OK) {
        server->control->operations++;
    } else {
        refuse_read(sub, rv);
    }
}

// The header is what an EventSource sends when it connects again; it is newer than the address.
static bool take_cursor(struct nl_sse_sub *sub, bool of_task) {
    const char *text = nl_http_request_header(sub->request, "Last-Event-ID");
    if (text == NULL || *text == '\0') {
        text = nl_http_request_query(sub->request, "cursor");
    }
    if (text == NULL || *text == '\0') {
        return true;
    }
    sub->resumed = true;
    if (nl_cursor_parse(text, of_task, &sub->at)) {
        return true;
    }
    nl_http_refuse(sub->request, "the cursor is not valid; use the id of an earlier event");
    return false;
}

void nl_sse_start(struct nl_sse_sub *sub, struct nl_server *server, struct nl_http_request *request,
                  const struct nl_sse_kind *kind, const struct nl_query *params) {
    struct nl_sse *sse = server->sse;
    sub->sse = sse;
    sub->kind = kind;
    sub->request = request;
    nl_http_request_ref(request);
    DL_APPEND(sse->subs, sub);
    sse->count++;
    const struct nl_query common[] = {NL_QUERY_OTHER("cursor"),
                                      NL_QUERY_OTHER("access_token"),
                                      NL_QUERY("stale", &sub->stale),
                                      {0}};
    if (!nl_http_query_both(request, params, common) || !take_cursor(sub, is_of_task(kind))) {
        sub_free(sub);
    } else if (sse->stopping || server->draining) {
        nl_http_fail(request, 503, "UNAVAILABLE", "ask another node",
                     "failed: this node is stopping");
        sub_free(sub);
    } else if (sse->count > server->settings->watches_max) {
        nl_http_set_header(request, "Retry-After", "1");
        nl_http_fail(request, 429, "RESOURCE_EXHAUSTED", "ask another node",
                     "failed: this node has reached its limit of event readers: %" PRIu64
                     " (watches-max)",
                     server->settings->watches_max);
        sub_free(sub);
    } else {
        wait_until_ready(sub);
    }
}

// ---- writing ---------------------------------------------------------------

void nl_sse_break(struct nl_sse_sub *sub, const char *why) {
    char text[DATA_MAX];
    int n = snprintf(text, sizeof text, ": %.*s\n\n", DATA_MAX - 8, why);
    nl_http_stream_write(sub->request, text, (size_t)n);
    nl_http_stream_break(sub->request);
}

int nl_sse_write(struct nl_sse_sub *sub, const char *event, const struct nl_cursor *at,
                 const void *data, size_t len) {
    char id[NL_CURSOR_TEXT], head[NL_CURSOR_TEXT + 64];
    struct nl_buf text;
    nl_sse_format_cursor(sub, at, id);
    int n = snprintf(head, sizeof head, "event: %s\nid: %s\ndata: ", event, id);
    nl_buf_init(&text, 0);
    int rv = nl_buf_reserve(&text, (size_t)n + len + 2);
    if (rv == NL_OK) {
        nl_buf_append(&text, head, (size_t)n);
        nl_buf_append(&text, data, len);
        nl_buf_append(&text, "\n\n", 2);
        rv = nl_http_stream_write(sub->request, text.data, text.len);
    }
    nl_buf_close(&text);
    if (rv == NL_OK) {
        sub->at = *at;
        sub->said = true;
    }
    sub->blocked = sub->blocked || rv == NL_EFULL;
    return rv;
}

int nl_sse_printf(struct nl_sse_sub *sub, const char *event, const struct nl_cursor *at,
                  const char *fmt, ...) {
    char text[DATA_MAX];
    va_list args;
    va_start(args, fmt);
    int n = vsnprintf(text, sizeof text, fmt, args);
    va_end(args);
    assert(n > 0 && n < (int)sizeof text);
    return nl_sse_write(sub, event, at, text, (size_t)n);
}

static const char *state_name(const struct nl_event *event, uint32_t state) {
    if (state == 0) {
        return "";
    }
    return event->kind == NL_EVENT_TASK
               ? nl_format_task_state((Nodelink__V1__TaskState)state)
               : nl_format_connection((Nodelink__V1__AgentConnection)state);
}

static int change_json(struct nl_buf *out, const struct nl_event *event) {
    bool task = event->kind == NL_EVENT_TASK;
    // Ids and names need no escapes.
    int rv =
        nl_buf_printf(out, "{\"kind\":\"%s\",\"id\":\"%s\",\"state\":\"%s\",\"old_state\":\"%s\"",
                      task ? "task" : "agent", event->id, state_name(event, event->state),
                      state_name(event, event->old_state));
    if (rv == NL_OK && task) {
        rv = nl_buf_printf(out, ",\"agent\":\"%s\",\"attempt\":%" PRIu32 ",\"version\":%" PRIu64,
                           nl_message_text(event->agent_id), event->attempt, event->version);
    } else if (rv == NL_OK) {
        rv = nl_buf_printf(out, ",\"epoch\":%" PRIu64 ",\"node_id\":%" PRIu64, event->version,
                           event->node);
    }
    if (rv == NL_OK && (rv = nl_buf_printf(out, ",\"reason\":")) == NL_OK &&
        (rv = nl_json_append_text(out, nl_message_text(event->reason))) == NL_OK) {
        rv = nl_buf_printf(
            out, ",\"time_ms\":%" PRIu64 ",\"index\":%" PRIu64 ",\"sequence\":%" PRIu32 "}",
            event->time_ms, event->index, event->sequence);
    }
    return rv;
}

int nl_sse_write_change(struct nl_sse_sub *sub, const char *name, const struct nl_cursor *at,
                        const struct nl_event *event) {
    struct nl_buf json = {0};
    int rv = change_json(&json, event);
    if (rv == NL_OK) {
        rv = nl_sse_write(sub, name, at, json.data, json.len);
    }
    nl_buf_close(&json);
    return rv;
}
