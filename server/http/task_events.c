// GET /v1/tasks/{id}/events: the changes and the output of one task, until it has ended and all of
// it was delivered.
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/json_text.h"
#include "common/base/text.h"
#include "common/json/view.h"
#include "common/proto/gap.h"
#include "common/proto/output_check.h"
#include "common/proto/reused_id.h"
#include "server/auth/audit.h"
#include "server/auth/auth.h"
#include "server/control/control.h"
#include "server/control/records.h"
#include "server/http/api.h"
#include "server/http/call.h"
#include "server/http/input_stream.h"
#include "server/http/sse.h"
#include "server/output/feed.h"

struct task_sub {
    struct nl_sse_sub base;
    struct nl_feed_reader reader;
    struct nl_who who;               // whose
    struct nl_input_stream *typist;  // who types, too; or NULL
    bool watches;                    // ?watch=
    bool typist_due;                 // there is news of him
    uint64_t version;                // of the task, as it was told last
    bool over;                       // the feed has ended; what is left to say is in these
    bool over_ok;
    char why[NL_REACH_TEXT + 64];
    struct nl_output_check check;
};

static struct task_sub *of_sub(struct nl_sse_sub *sub) {
    return NL_CONTAINER(sub, struct task_sub, base);
}

static struct task_sub *of_reader(struct nl_feed_reader *reader) {
    return NL_CONTAINER(reader, struct task_sub, reader);
}

static const char *task_id(const struct task_sub *sub) {
    return nl_http_request_param(sub->base.request, 0);
}

static struct nl_server *server_of(const struct task_sub *sub) {
    return nl_sse_server(sub->base.sse);
}

static const struct nl_state *state_of(const struct task_sub *sub) {
    return nl_cluster_state(server_of(sub)->cluster);
}

// ---- changes ---------------------------------------------------------------

// The whole record as one event.
static int tell_record(struct task_sub *sub, const char *event, const struct nl_cursor *at) {
    const struct nl_task *task = nl_state_task(state_of(sub), task_id(sub));
    struct nl_shown_task shown;
    if (task == NULL) {
        return NL_ENOTFOUND;
    }
    nl_shown_task_open(state_of(sub), &sub->who, task, &shown);
    json_t *object = nl_json_task(&shown.record, NULL);
    nl_shown_task_close(&shown);
    char *text = object != NULL ? json_dumps(object, JSON_COMPACT) : NULL;
    int rv = text != NULL ? nl_sse_write(&sub->base, event, at, text, strlen(text)) : NL_ENOMEM;
    sub->version = rv == NL_OK ? task->version : sub->version;
    json_decref(object);
    free(text);
    return rv;
}

// The task as it is now, instead of changes that nobody remembers. The place moves with the record:
// if there is no room for it, both are told again.
static int tell_lost(struct task_sub *sub) {
    struct nl_cursor *at = &sub->base.at;
    struct nl_cursor to = *at;
    const char *reason = "changes before this are no longer remembered";
    char from_text[NL_CURSOR_TEXT];
    nl_cursor_format(at, from_text);
    if (sub->base.restored) {
        reason = NL_SSE_RESTORED_TEXT;
        at->index = at->sequence = 0;  // the old position means nothing in this log
        sub->base.restored = false;
    }
    to.index = nl_state_index(state_of(sub));
    to.sequence = UINT32_MAX;
    int rv = nl_sse_printf(&sub->base, "gap", at, "{\"from\":\"%s\",\"reason\":\"%s\"}", from_text,
                           reason);
    return rv == NL_OK ? tell_record(sub, "task", &to) : rv;
}

static int tell_change(struct task_sub *sub, const struct nl_event *event) {
    struct nl_cursor at = sub->base.at;
    at.index = event->index;
    at.sequence = event->sequence;
    return nl_sse_write_change(&sub->base, "state", &at, event);
}

// All changes of this task after the place. Its versions have no holes: who was full for so long
// that others pushed one out of the ring hears of it.
static int tell_changes(struct task_sub *sub) {
    const struct nl_state *state = state_of(sub);
    struct nl_cursor *at = &sub->base.at;
    const char *id = task_id(sub);
    const struct nl_task *task = nl_state_task(state, id);
    const struct nl_event *event;
    bool complete = nl_state_events_complete(state, at->index, at->sequence);
    for (uint32_t n = nl_state_event_first(state, at->index, at->sequence);
         (event = nl_state_event(state, n)) != NULL; n++) {
        if (event->kind != NL_EVENT_TASK || strcmp(event->id, id) != 0) {
            continue;
        }
        if (!complete && event->version != sub->version + 1) {
            return tell_lost(sub);
        }
        int rv = tell_change(sub, event);
        if (rv != NL_OK) {
            return rv;
        }
        sub->version = event->version;
        complete = true;  // from here on
    }
    if (!complete && task != NULL && task->version != sub->version) {
        return tell_lost(sub);
    }
    sub->version = task != NULL ? task->version : sub->version;
    if (nl_state_index(state) > at->index) {
        at->index = nl_state_index(state);
        at->sequence = UINT32_MAX;
    }
    return NL_OK;
}

// Its events have the output in them.
static bool is_allowed(const struct task_sub *sub, const struct nl_task *task,
                       const char **ret_role, char why[NL_ACCESS_WHY]) {
    const struct nl_wish wish = {.verb = "output", .agent = task->spec->agent_id, .task = task};
    return nl_access_allows(state_of(sub), &sub->who, &wish, ret_role, why);
}

static bool has_lost_access(const struct task_sub *sub, const struct nl_task *task) {
    return !is_allowed(sub, task, NULL, NULL) ||
           (sub->reader.reads_secrets && !nl_access_reads_secrets(state_of(sub), &sub->who, task));
}

// A place that stood still while others changed would soon be one that nobody remembers.
static void keep_up(struct nl_sse_sub *base) {
    struct task_sub *sub = of_sub(base);
    const struct nl_task *task = nl_state_task(state_of(sub), task_id(sub));
    if (task != NULL && has_lost_access(sub, task)) {  // a role has changed
        nl_http_stream_abort(base->request);
    } else if (task != NULL && task->version == sub->version) {
        base->at.index = nl_state_index(state_of(sub));
        base->at.sequence = UINT32_MAX;
    }
}

static void on_task(struct nl_feed_reader *reader) {
    tell_changes(of_reader(reader));
}

// ---- output ----------------------------------------------------------------

static int tell_gap(struct task_sub *sub, const struct nl_feed_piece *piece,
                    const struct nl_cursor *at) {
    struct nl_buf json;
    nl_buf_init(&json, 0);
    int rv =
        nl_buf_printf(&json, "{\"stream\":\"%s\",\"attempt\":%" PRIu32 ",\"from\":%" PRIu64 ",",
                      piece->stream == 0 ? "stdout" : "stderr", piece->attempt, piece->offset);
    if (rv == NL_OK && piece->len > 0) {  // else nobody knows up to where
        rv = nl_buf_printf(&json, "\"to\":%" PRIu64 ",", piece->offset + piece->len);
    }
    if (rv == NL_OK && (rv = nl_buf_append(&json, "\"reason\":", 9)) == NL_OK &&
        (rv = nl_json_append_text(&json, piece->why)) == NL_OK &&
        (rv = nl_buf_append(&json, "}", 1)) == NL_OK) {
        rv = nl_sse_write(&sub->base, "gap", at, json.data, json.len);
    }
    nl_buf_close(&json);
    return rv;
}

static int tell_bytes(struct task_sub *sub, const struct nl_feed_piece *piece,
                      const struct nl_cursor *at) {
    struct nl_buf json;
    if (piece->json != NULL) {
        return nl_sse_write(&sub->base, "output", at, piece->json, piece->json_len);
    }
    nl_buf_init(&json, 0);
    int rv = nl_feed_piece_json(&json, piece);
    if (rv == NL_OK) {
        rv = nl_sse_write(&sub->base, "output", at, json.data, json.len);
    }
    nl_buf_close(&json);
    return rv;
}

static int on_piece(struct nl_feed_reader *reader, const struct nl_feed_piece *piece) {
    struct task_sub *sub = of_reader(reader);
    struct nl_cursor at = sub->base.at;
    if (at.output.attempt != piece->attempt) {
        nl_output_check_close(&sub->check);
        at.output.attempt = piece->attempt;
        at.output.offset[0] = at.output.offset[1] = 0;
    }
    // A gap that nobody told of would be one without an end.
    if (piece->offset > at.output.offset[piece->stream]) {
        nl_http_stream_abort(sub->base.request);
        return NL_ECLOSED;
    }
    at.output.offset[piece->stream] = piece->offset + piece->len;
    int rv = piece->data != NULL ? tell_bytes(sub, piece, &at) : tell_gap(sub, piece, &at);
    if (rv == NL_OK && piece->data != NULL) {
        nl_output_check_add(&sub->check, piece->stream, piece->offset, piece->data, piece->len);
    } else if (rv == NL_OK && piece->len == 0 && nl_gap_is_damage(piece->why)) {
        sub->check.reported = true;
    }
    return rv;
}

// A subscriber can change its feed, so no single watch may have checked all of its output.
static int tell_damage(struct task_sub *sub) {
    const struct nl_task *task = nl_state_task(state_of(sub), task_id(sub));
    const struct nl_output_place *at = &sub->base.at.output;
    if (task == NULL || task->attempt != at->attempt) {
        return NL_OK;
    }
    nl_output_check_expect(&sub->check, task->result);
    const struct nl_feed_piece gap = {.attempt = at->attempt,
                                      .offset = at->offset[0],
                                      .why = nl_output_check_damage(&sub->check)};
    return gap.why != NULL ? on_piece(&sub->reader, &gap) : NL_OK;
}

// ---- who types -------------------------------------------------------------

static int tell_typist(struct task_sub *sub) {
    struct nl_buf json;
    if (!sub->typist_due) {
        return NL_OK;
    }
    nl_buf_init(&json, 0);
    int rv = nl_input_stream_notify(sub->typist, &json);
    if (rv == NL_OK) {
        rv = nl_sse_write(&sub->base, "input", &sub->base.at, json.data, json.len);
    }
    nl_buf_close(&json);
    sub->typist_due = rv == NL_EFULL;
    return rv;
}

static void on_news(void *user) {
    struct task_sub *sub = user;
    sub->typist_due = true;
    tell_typist(sub);
}

// ---- the end ---------------------------------------------------------------

// The task may go on: a stream that ended as any other would say that it is over.
static void break_off(struct task_sub *sub) {
    nl_sse_break(&sub->base, sub->why);
}

static void finish(struct task_sub *sub) {
    if (tell_changes(sub) == NL_EFULL || tell_damage(sub) == NL_EFULL) {
        return;
    }
    struct nl_cursor at = sub->base.at;
    at.end = true;
    int rv = sub->over_ok ? tell_record(sub, "end", &at) : NL_ECANCELED;
    if (rv == NL_OK || rv == NL_ENOTFOUND) {  // or it was pruned: it is over, too
        nl_http_stream_end(sub->base.request);
    } else if (rv != NL_EFULL) {
        break_off(sub);
    }
}

static void on_end(struct nl_feed_reader *reader, bool ok, const char *why) {
    struct task_sub *sub = of_reader(reader);
    sub->over = true;
    sub->over_ok = ok;
    nl_text_format(sub->why, sizeof sub->why, "%s", why);
    sub->why[strcspn(sub->why, "\r\n")] = '\0';
    if (server_of(sub)->cluster == NULL) {
        break_off(sub);
    } else {
        finish(sub);
    }
}

// ---- the subscriber --------------------------------------------------------

static void cut_off(struct task_sub *sub) {
    nl_http_stream_abort(sub->base.request);
}

static void writable(struct nl_sse_sub *base) {
    struct task_sub *sub = of_sub(base);
    if (sub->over) {
        finish(sub);
    } else if (tell_typist(sub) != NL_EFULL && tell_changes(sub) != NL_EFULL &&
               nl_feed_resume(server_of(sub)->feeds, task_id(sub), &sub->reader) != NL_OK) {
        cut_off(sub);
    }
}

// What happened to the task while nobody was connected, or the gap and the record as it is now.
static void tell_missed(struct task_sub *sub) {
    const struct nl_cursor *at = &sub->base.at;
    if (!sub->base.restored && nl_state_events_complete(state_of(sub), at->index, at->sequence)) {
        tell_changes(sub);
    } else {
        tell_lost(sub);
    }
}

// Whether he may, the call beneath says.
static bool let_type(struct task_sub *sub) {
    struct nl_http_request *request = sub->base.request;
    if (nl_http_request_query(request, "writer") == NULL) {
        return true;
    }
    int rv = nl_input_stream_open(server_of(sub), request, &sub->who, sub->watches, on_news, sub,
                                  &sub->typist);
    if (rv == NL_ENOMEM) {
        nl_http_no_memory(request);
    }
    return rv == NL_OK;
}

static void begin(struct task_sub *sub, const struct nl_task *task) {
    if (!let_type(sub)) {
        return;
    }
    nl_sse_begin(&sub->base);
    if (sub->base.resumed) {
        tell_missed(sub);
    } else {
        sub->base.at = (struct nl_cursor){.index = nl_state_index(state_of(sub)),
                                          .sequence = UINT32_MAX,
                                          .of_task = true,
                                          .output.attempt = task->attempt};
        tell_record(sub, "task", &sub->base.at);
    }
    sub->reader.reads_secrets = nl_access_reads_secrets(state_of(sub), &sub->who, task);
    if (nl_feed_join(server_of(sub)->feeds, task_id(sub), &sub->reader) != NL_OK) {
        cut_off(sub);
    }
}

// Who reads another one's output is noted, as by every other way to it.
static void note(const struct task_sub *sub, const struct nl_task *task, const char *role,
                 const char *why) {
    bool own = nl_access_owns(state_of(sub), &sub->who, &(struct nl_wish){.task = task});
    if (why != NULL || !own) {
        nl_audit_note(nl_auth_audit(server_of(sub)->auth),
                      &(struct nl_audit_entry){.who = &sub->who,
                                               .peer = nl_http_request_peer(sub->base.request),
                                               .verb = "output",
                                               .agent = task->spec->agent_id,
                                               .task = task->id,
                                               .role = role,
                                               .why = why,
                                               .index = nl_state_index(state_of(sub))});
    }
}

// If the history does not reach back to the task's creation, the stream starts with a gap instead.
static bool is_newer_than_cursor(const struct task_sub *sub) {
    const struct nl_cursor *at = &sub->base.at;
    const struct nl_event *event;
    if (sub->base.restored || at->index == 0) {
        return false;
    }
    for (uint32_t n = nl_state_event_first(state_of(sub), at->index, at->sequence);
         (event = nl_state_event(state_of(sub), n)) != NULL; n++) {
        if (event->kind == NL_EVENT_TASK && event->old_state == 0 &&
            strcmp(event->id, task_id(sub)) == 0) {
            return true;
        }
    }
    return false;
}

static void ready(struct nl_sse_sub *base) {
    struct task_sub *sub = of_sub(base);
    const struct nl_task *task = nl_state_task(state_of(sub), task_id(sub));
    struct nl_rpc_status denied = {.code = NL_RPC_PERMISSION_DENIED};
    char why[NL_ACCESS_WHY];
    const char *role = NULL;
    if (!nl_http_who(base->request, server_of(sub), &sub->who)) {
        return;
    }
    if (task != NULL && !is_allowed(sub, task, &role, why)) {
        denied.message = why;
        note(sub, task, NULL, why);
        nl_figures_reject(&server_of(sub)->figures, NL_REJECT_DENIED);
        nl_http_fail_status(base->request, &denied);
    } else if (task == NULL) {
        nl_http_fail(
            base->request, 404, "NOT_FOUND", "",
            "no task %s (never submitted, pruned after its retention time, or lost in a restore)",
            task_id(sub));
    } else if (base->resumed && base->at.end) {
        nl_http_reply(base->request, 204, NULL, "", 0);  // ends an EventSource
    } else if (base->resumed && is_newer_than_cursor(sub)) {
        nl_http_fail(base->request, 409, "FAILED_PRECONDITION", "start again without a cursor",
                     "failed: the cursor does not match task %s: " NL_TASK_ID_REUSED, task_id(sub));
    } else if (base->resumed &&
               (base->at.output.attempt == 0 || base->at.output.attempt > task->attempt)) {
        nl_http_refuse(base->request, "the cursor is not valid; use the id of an earlier event");
    } else {
        note(sub, task, role, NULL);  // also with a cursor, which a client can make up
        begin(sub, task);
    }
}

static void task_free(struct nl_sse_sub *base) {
    nl_input_stream_close(of_sub(base)->typist);
    nl_feed_leave(&of_sub(base)->reader);
    nl_output_check_close(&of_sub(base)->check);
    free(of_sub(base));
}

void nl_http_task_events(struct nl_http_request *request, void *user) {
    static const struct nl_sse_kind kind = {
        .ready = ready, .writable = writable, .keep_up = keep_up, .free = task_free};
    if (nl_http_request_query(request, "watch") != NULL &&
        nl_http_request_query(request, "writer") == NULL) {
        nl_http_refuse(request, "watch requires the parameter writer");
        return;
    }
    struct task_sub *sub = calloc(1, sizeof *sub);
    if (sub == NULL) {
        nl_http_no_memory(request);
        return;
    }
    sub->reader = (struct nl_feed_reader){
        .at = &sub->base.at.output, .on_piece = on_piece, .on_task = on_task, .on_end = on_end};
    const struct nl_query params[] = {
        NL_QUERY("watch", &sub->watches), NL_QUERY_OTHER("writer"), {0}};
    nl_sse_start(&sub->base, user, request, &kind, params);
}
