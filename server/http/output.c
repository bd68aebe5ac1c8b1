// GET /v1/tasks/{id}/output: the bytes of one stream of one attempt, from an offset on, as they
// are.
//
// A piece that nobody has any more can't be told in the middle of bytes: the connection is cut, so
// that the reply is seen to be incomplete; at the beginning it is 410, with the offset to go on at
// if there is one. So the head waits for what comes first; of a task that says nothing, not for
// long.
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/proto/gap.h"
#include "common/proto/messages.h"
#include "server/http/api.h"
#include "server/http/call.h"

enum { FLUSH_MS = 25, HEAD_WAIT_MS = 250 };

struct output {
    struct nl_http_request *request;  // a reference
    struct nl_rpc_call *call;         // a reference; NULL: over
    unsigned stream;                  // 0 stdout, 1 stderr
    uint64_t from, left;              // of what is wanted
    bool follow, begun;
    uint64_t index, term;  // of the latest event
    uint32_t attempt;
    uv_timer_t head_timer;  // until the reply has begun
};

static void on_timer_closed(uv_handle_t *handle) {
    free(handle->data);
}

static void output_free(struct output *o) {
    nl_http_request_unref(o->request);
    uv_close((uv_handle_t *)&o->head_timer, on_timer_closed);
}

// Once the reply has begun, only on_closed calls this.
static void leave_watch(struct output *o) {
    nl_http_cancel_call(&o->call);
    output_free(o);
}

// ---- the stream ------------------------------------------------------------

static void on_writable(struct nl_http_request *request, void *user) {
    struct output *o = user;
    (void)request;
    if (o->call != NULL) {
        nl_rpc_local_writable(o->call);
    }
}

static void on_closed(struct nl_http_request *request, void *user) {
    (void)request;
    leave_watch(user);
}

static void begin(struct output *o) {
    static const struct nl_http_stream_events events = {on_writable, on_closed};
    if (o->begun || nl_http_request_is_closed(o->request)) {
        return;
    }
    o->begun = true;
    uv_timer_stop(&o->head_timer);
    nl_http_set_number(o->request, "Nodelink-Index", o->index);
    nl_http_set_number(o->request, "Nodelink-Term", o->term);
    nl_http_set_number(o->request, "Nodelink-Attempt", o->attempt);
    nl_http_set_number(o->request, "Nodelink-Offset", o->from);
    nl_http_stream_begin(o->request, "application/octet-stream", FLUSH_MS, &events, o);
}

static void on_head_due(uv_timer_t *timer) {
    struct output *o = timer->data;
    begin(o);
    if (!o->begun) {  // the client has gone
        leave_watch(o);
    }
}

// ---- the watch -------------------------------------------------------------

static void note_head(struct output *o, const Nodelink__V1__WatchTaskEvent *event) {
    if (o->index == 0) {
        nl_http_set_header(o->request, "Nodelink-Node", event->header->node);
        if (o->follow) {
            uv_timer_start(&o->head_timer, on_head_due, HEAD_WAIT_MS, 0);
        }
    }
    o->index = event->header->index;
    o->term = event->header->term;
    o->attempt = event->attempt;
}

// Offsets are a reader's place: what it has of a message that is told again is left out.
static int take_bytes(struct output *o, const Nodelink__V1__WatchTaskEvent *event) {
    uint64_t offset = o->stream == 0 ? event->stdout_offset : event->stderr_offset;
    const ProtobufCBinaryData *bytes = o->stream == 0 ? &event->stdout : &event->stderr;
    if (bytes->len == 0 || offset + bytes->len <= o->from || o->left == 0) {
        return NL_OK;
    }
    size_t skip = o->from > offset ? (size_t)(o->from - offset) : 0;
    size_t len = bytes->len - skip < o->left ? bytes->len - skip : (size_t)o->left;
    begin(o);
    int rv = nl_http_stream_write(o->request, bytes->data + skip, len);
    if (rv == NL_OK) {
        o->from += len;
        o->left -= len;
    }
    if (rv == NL_OK && o->left == 0) {
        nl_http_stream_end(o->request);
    }
    return rv;
}

// True: the request was answered with it.
static bool take_gap(struct output *o, const Nodelink__V1__WatchGap *gap) {
    uint64_t from = o->stream == 0 ? gap->stdout_from : gap->stderr_from;
    uint64_t to = o->stream == 0 ? gap->stdout_to : gap->stderr_to;
    bool is_rest = nl_gap_is_rest(gap);
    if ((to <= from && !is_rest) || o->left == 0) {
        return false;
    }
    if (o->begun) {
        nl_http_stream_abort(o->request);
        return false;
    }
    if (nl_gap_is_withheld(gap->reason)) {
        const struct nl_rpc_status denied = {NL_RPC_PERMISSION_DENIED,
                                             "not allowed: " NL_GAP_WITHHELD};
        nl_http_fail_status(o->request, &denied);
        return true;
    }
    if (is_rest) {
        nl_http_fail(o->request, 410, "DATA_LOSS", "",
                     "the output from byte %" PRIu64
                     " on is no longer available, and its length is unknown: %s",
                     from, gap->reason);
        return true;
    }
    char hint[64];
    snprintf(hint, sizeof hint, "continue at offset=%" PRIu64, to);
    nl_http_fail(o->request, 410, "DATA_LOSS", hint,
                 "bytes %" PRIu64 " to %" PRIu64 " are no longer available: %s", from, to,
                 gap->reason);
    return true;
}

static int on_message(void *user, const ProtobufCMessage *message) {
    struct output *o = user;
    const Nodelink__V1__WatchTaskEvent *event = (const void *)message;
    note_head(o, event);
    int rv = take_bytes(o, event);
    if (rv == NL_OK && event->gap != NULL && take_gap(o, event->gap)) {
        leave_watch(o);
        return NL_ECLOSED;
    }
    if (rv == NL_OK && event->end) {
        begin(o);
        nl_http_stream_end(o->request);
    }
    return rv;
}

static void on_end(void *user, const struct nl_rpc_status *status) {
    struct output *o = user;
    nl_rpc_call_unref(o->call);
    o->call = NULL;
    if (o->begun) {  // on_closed frees
        if (status->code == NL_RPC_UNAVAILABLE) {
            nl_http_stream_break(o->request);
        } else if (status->code != NL_RPC_OK) {
            nl_http_stream_abort(o->request);
        } else {
            nl_http_stream_end(o->request);
        }
        return;
    }
    if (status->code != NL_RPC_OK) {
        nl_http_fail_status(o->request, status);
    }
    output_free(o);
}

// ---- the request -----------------------------------------------------------

static bool parse(struct output *o, Nodelink__V1__WatchTaskRequest *m) {
    const char *stream = NULL;
    uint64_t attempt = 0;
    const struct nl_query params[] = {NL_QUERY("stream", &stream),
                                      NL_QUERY("offset", &o->from),
                                      NL_QUERY("limit", &o->left),
                                      NL_QUERY("attempt", &attempt),
                                      NL_QUERY("follow", &o->follow),
                                      NL_QUERY_READ(m),
                                      {0}};
    o->left = UINT64_MAX;
    if (!nl_http_query(o->request, params)) {
        return false;
    }
    if (stream != NULL && strcmp(stream, "stdout") != 0 && strcmp(stream, "stderr") != 0) {
        nl_http_refuse(o->request, "stream: '%.64s' is neither stdout nor stderr", stream);
        return false;
    }
    if (attempt > UINT32_MAX || o->from > INT64_MAX || o->left == 0) {
        nl_http_refuse(o->request, "offset, limit or attempt: out of range");
        return false;
    }
    o->stream = stream != NULL && strcmp(stream, "stderr") == 0;
    m->task_id = nl_message_text(nl_http_request_param(o->request, 0));
    m->output = true;
    m->no_follow = !o->follow;
    m->only_attempt = true;
    m->attempt = (uint32_t)attempt;
    *(o->stream == 0 ? &m->stdout_offset : &m->stderr_offset) = o->from;
    return true;
}

void nl_http_task_output(struct nl_http_request *request, void *user) {
    static const struct nl_rpc_local_events events = {on_message, on_end};
    struct nl_server *server = user;
    Nodelink__V1__WatchTaskRequest m = NODELINK__V1__WATCH_TASK_REQUEST__INIT;
    struct output *o = calloc(1, sizeof *o);
    if (o == NULL) {
        nl_http_no_memory(request);
        return;
    }
    uv_timer_init(server->loop, &o->head_timer);
    o->head_timer.data = o;
    o->request = request;
    nl_http_request_ref(request);
    if (!parse(o, &m)) {
        output_free(o);
    } else if (nl_http_start(request, server, "WatchTask", &m.base, &events, o, &o->call) !=
               NL_OK) {
        nl_http_no_memory(request);
        output_free(o);
    }
}
