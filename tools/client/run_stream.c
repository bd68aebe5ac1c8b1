#include "tools/client/run_stream.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/proto/messages.h"
#include "common/proto/reused_id.h"

enum { RETRY_MS = 1000 };  // between the starts of two streams, except after the first failure

bool nl_run_stream_is_open(const struct nl_run_stream *stream) {
    return stream->call != NULL && !stream->dropped;
}

void nl_run_stream_drop(struct nl_run_stream *stream) {
    if (nl_run_stream_is_open(stream)) {
        stream->dropped = true;
        nl_rpc_call_cancel(stream->call);
    }
}

void nl_run_stream_close(struct nl_run_stream *stream) {
    nl_rpc_message_free(stream->latest);
    free(stream->marks);
}

// ---- events ------------------------------------------------------------------

// The first event must describe all hosts of this run, and no event may name another host.
static bool is_valid(const struct nl_run_stream *s, const Nodelink__V1__WatchRunEvent *event) {
    const Nodelink__V1__Run *run = event->run;
    size_t n = s->n_hosts;
    if (!s->heard &&
        (run == NULL || run->marks.len != n || (run->details.len != 0 && run->details.len != n))) {
        return false;
    }
    if (run != NULL && nl_id_is_reused(s->created_ms, run->created_ms)) {
        return false;
    }
    for (size_t i = 0; i < event->n_hosts; i++) {
        if (event->hosts[i]->index >= n) {
            return false;
        }
    }
    return event->header != NULL;
}

// Returns false if out of memory.
static bool take_run(struct nl_run_stream *s, const Nodelink__V1__Run *run) {
    size_t n = s->n_hosts, n_details = s->heard ? s->run.details.len : run->details.len;
    Nodelink__V1__Run brief = *run;
    brief.plan = NULL;
    brief.marks.len = brief.details.len = brief.late_marks.len = 0;
    if (s->marks == NULL) {
        s->marks = calloc(2, n);
    }
    ProtobufCMessage *copy = s->marks != NULL ? nl_message_clone(&brief.base) : NULL;
    if (copy == NULL) {
        return false;
    }
    if (!s->heard) {
        memcpy(s->marks, run->marks.data, n);
    }
    if (!s->heard && n_details > 0) {
        memcpy(s->marks + n, run->details.data, n);
    }
    s->run = *(const Nodelink__V1__Run *)copy;
    s->run.marks = (ProtobufCBinaryData){n, s->marks};
    s->run.details = (ProtobufCBinaryData){n_details, s->marks + n};
    nl_rpc_message_free(s->latest);
    s->latest = copy;
    return true;
}

static void take_event(struct nl_run_stream *s, const Nodelink__V1__WatchRunEvent *event) {
    bool first = !s->heard;
    s->heard = true;
    s->ended = event->end;
    s->index = event->header->index;
    nl_client_saw_header(s->client, s->address, event->header);
    for (size_t i = 0; i < event->n_hosts; i++) {
        const Nodelink__V1__RunHost *host = event->hosts[i];
        s->marks[host->index] = (uint8_t)host->mark;
        s->marks[s->n_hosts + host->index] = (uint8_t)host->detail;
    }
    s->on_event(s->user, event, first);
}

static void on_message(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    struct nl_run_stream *s = user;
    const Nodelink__V1__WatchRunEvent *event = (const void *)message;
    (void)call;
    if (!s->dropped && is_valid(s, event) && (event->run == NULL || take_run(s, event->run))) {
        take_event(s, event);
    } else {
        nl_run_stream_drop(s);
    }
    nl_rpc_message_free(message);
}

static void on_closed(struct nl_rpc_call *call, void *user, const struct nl_rpc_status *status) {
    struct nl_run_stream *s = user;
    struct nl_client_error error;
    enum nl_retry retry =
        nl_client_stream_failed(s->client, call, status, s->address, s->token_version, &error);
    s->call = NULL;
    bool at_once = retry == NL_RETRY_NEW_TOKEN || (s->retry_ms == 0 && error.retry_ms == 0);
    s->retry_ms = at_once ? 1 : s->opened_ms + RETRY_MS;
    if (retry == NL_RETRY_NEXT_NODE && !s->dropped && !s->ended) {
        nl_client_next(s->client, s->address);
    }
    s->on_closed(s->user);
}

// ---- opening -----------------------------------------------------------------

bool nl_run_stream_is_due(const struct nl_run_stream *stream) {
    return stream->call == NULL && !stream->ended && nl_clock_mono_ms() >= stream->retry_ms;
}

void nl_run_stream_open(struct nl_run_stream *stream,
                        const Nodelink__V1__WatchRunRequest *request) {
    static const struct nl_rpc_handler handler = {.on_message = on_message, .on_closed = on_closed};
    const struct nl_client_stream options = {
        .method = "WatchRun", .handler = &handler, .user = stream};
    stream->heard = stream->dropped = false;
    stream->opened_ms = nl_clock_mono_ms();
    stream->token_version = nl_client_token_version(stream->client);
    if (nl_client_start_stream(stream->client, &options, &stream->call) != NL_OK) {
        stream->call = NULL;
        return;
    }
    snprintf(stream->address, sizeof stream->address, "%s", nl_client_address(stream->client));
    if (nl_rpc_call_send(stream->call, &request->base) == NL_OK) {
        nl_rpc_call_half_close(stream->call);
    } else {
        nl_run_stream_drop(stream);
    }
}
