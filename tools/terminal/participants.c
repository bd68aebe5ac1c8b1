#include "tools/terminal/participants.h"

#include <stdio.h>
#include <stdlib.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/term/columns.h"
#include "tools/core/cli.h"
#include "tools/core/format.h"

enum { PATIENCE_MS = 2000, TYPES_MS = 5000 };

struct question {
    struct asking *all;
    struct nl_rpc_call *call;  // NULL once the call has ended
    nl_participants **answer;
};

struct asking {
    struct question *questions;
    size_t n, open;
    uv_timer_t timer;
    bool closed;  // the timer is closed
};

// ---- asking ----------------------------------------------------------------

static void on_message(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    (void)call;
    struct question *q = user;
    Nodelink__V1__InputTaken *taken = (void *)message;
    // Keep only an answer that lists the attached clients.
    if (taken->others != NULL && *q->answer == NULL) {
        *q->answer = taken;
    } else {
        nl_rpc_message_free(message);
    }
}

static void on_closed(struct nl_rpc_call *call, void *user, const struct nl_rpc_status *status) {
    (void)call;
    (void)status;
    struct question *q = user;
    q->call = NULL;
    q->all->open--;
}

static void on_timeout(uv_timer_t *timer) {
    struct asking *a = timer->data;
    for (size_t i = 0; i < a->n; i++) {
        if (a->questions[i].call != NULL) {
            nl_rpc_call_cancel(a->questions[i].call);
        }
    }
}

static void on_timer_closed(uv_handle_t *handle) {
    ((struct asking *)handle->data)->closed = true;
}

static void query_attached_clients(struct nl_client *client, const Nodelink__V1__Task *task,
                                   struct question *q) {
    static const struct nl_rpc_handler handler = {.on_message = on_message, .on_closed = on_closed};
    const struct nl_client_stream stream = {.method = "SendInput", .handler = &handler, .user = q};
    Nodelink__V1__InputRequest request = NODELINK__V1__INPUT_REQUEST__INIT;
    Nodelink__V1__InputOpen open = NODELINK__V1__INPUT_OPEN__INIT;
    if (nl_client_start_stream(client, &stream, &q->call) != NL_OK) {
        q->call = NULL;
        return;
    }
    q->all->open++;
    open.task_id = task->id;
    open.writer = (char *)"who-is-there";
    open.watch = true;
    open.look_at = task->attempt;
    request.open = &open;
    nl_rpc_call_send(q->call, &request.base);
}

void nl_participants_ask(struct nl_client *client, Nodelink__V1__Task *const *tasks, size_t n,
                         nl_participants **ret) {
    struct asking a = {.questions = calloc(n + 1, sizeof *a.questions), .n = n};
    uv_loop_t *loop = nl_client_loop(client);
    for (size_t i = 0; i < n; i++) {
        ret[i] = NULL;
        // Nobody can be attached to a pending task.
        if (a.questions != NULL && tasks[i]->state != NODELINK__V1__TASK_STATE__TASK_PENDING) {
            a.questions[i] = (struct question){.all = &a, .answer = &ret[i]};
            query_attached_clients(client, tasks[i], &a.questions[i]);
        }
    }
    uv_timer_init(loop, &a.timer);
    a.timer.data = &a;
    uv_timer_start(&a.timer, on_timeout, PATIENCE_MS, 0);
    while (a.open > 0) {
        uv_run(loop, UV_RUN_ONCE);
    }
    uv_close((uv_handle_t *)&a.timer, on_timer_closed);
    while (!a.closed) {
        uv_run(loop, UV_RUN_ONCE);
    }
    free(a.questions);
}

// ---- showing ---------------------------------------------------------------

// Returns the client that typed last, or NULL if none has typed.
static const Nodelink__V1__InputWriter *find_last_typing_client(
    const Nodelink__V1__InputWriters *others) {
    const Nodelink__V1__InputWriter *last = NULL;
    for (size_t i = 0; i < others->n_writers; i++) {
        const Nodelink__V1__InputWriter *w = others->writers[i];
        if (w->typed_ms != 0 && (last == NULL || w->typed_ms < last->typed_ms)) {
            last = w;
        }
    }
    return last;
}

static void append_client_description(const Nodelink__V1__InputWriter *w, bool last, char *out,
                                      size_t size) {
    char age[32], does[64] = "";
    if (w->watch) {
        snprintf(does, sizeof does, " (watches)");
    } else if (last && w->typed_ms <= TYPES_MS) {
        snprintf(does, sizeof does, " (types)");
    } else if (last) {
        snprintf(does, sizeof does, " (typed last, %s ago)", nl_format_age(age, w->typed_ms));
    }
    nl_text_append(out, size, w->who);
    nl_text_append(out, size, does);
}

void nl_participants_text(const nl_participants *answer, char *out, size_t size) {
    char age[32];
    if (answer == NULL) {
        snprintf(out, size, "?");
        return;
    }
    const Nodelink__V1__InputWriters *others = answer->others;
    const Nodelink__V1__InputWriter *last = find_last_typing_client(others);
    if (others->n_writers == 0) {
        snprintf(out, size, "nobody for %s", nl_format_age(age, others->alone_ms));
        return;
    }
    out[0] = '\0';
    for (size_t i = 0; i < others->n_writers; i++) {
        nl_text_append(out, size, i > 0 ? ", " : "");
        append_client_description(others->writers[i], others->writers[i] == last, out, size);
    }
}

const char *nl_participants_recorded(const nl_participants *answer) {
    return answer == NULL                            ? "?"
           : !answer->others->recorded               ? "no"
           : answer->others->record_lacks[0] != '\0' ? "incomplete"
                                                     : "yes";
}

static json_t *elapsed_ms_to_json(uint64_t ms) {
    return ms > 0 ? json_integer((json_int_t)ms) : json_null();
}

json_t *nl_participants_json(const nl_participants *answer) {
    if (answer == NULL) {
        return json_null();
    }
    const Nodelink__V1__InputWriters *others = answer->others;
    json_t *clients = json_array();
    for (size_t i = 0; i < others->n_writers; i++) {
        const Nodelink__V1__InputWriter *w = others->writers[i];
        json_array_append_new(
            clients, json_pack("{s:o, s:b, s:o}", "who", nl_output_string(w->who), "watches",
                               (int)w->watch, "typed_ms_ago", elapsed_ms_to_json(w->typed_ms)));
    }
    return json_pack("{s:o, s:o, s:b, s:o}", "clients", clients, "alone_ms",
                     elapsed_ms_to_json(others->alone_ms), "recorded", (int)others->recorded,
                     "recording_lacks", nl_output_string(others->record_lacks));
}
