#include <assert.h>
#include <curl/curl.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/docker/op_pull.h"
#include "common/base/err.h"
#include "common/base/safe_text.h"
#include "common/base/text.h"

enum { API_MIN = 125, API_WANTED = 141, PATH_SIZE = 4096 };

// ---- actions ---------------------------------------------------------------

struct dk_action *dk_push(struct dk_op *op, enum dk_action_type type) {
    if (op->first == op->last) {
        op->first = op->last = 0;
    }
    assert(op->last < ACTIONS_MAX);
    struct dk_action *a = &op->actions[op->last++];
    memset(a, 0, sizeof *a);
    a->type = type;
    return a;
}

bool dk_op_next(struct dk_op *op, struct dk_action *ret) {
    if (op->first == op->last) {
        return false;
    }
    *ret = op->actions[op->first++];
    return true;
}

void dk_action_close(struct dk_action *action) {
    free(action->path);
    free(action->body);
    free(action->registry);
    free(action->data);
}

// Without memory the process ends, as the supervisor sees: its run is found again.
static void *need(void *p) {
    if (p == NULL) {
        abort();
    }
    return p;
}

void dk_request(struct dk_op *op, enum dk_slot slot, enum dk_sink sink, const char *method,
                char *body, const char *fmt, ...) {
    char path[PATH_SIZE];
    size_t len = strlen(op->api);
    memcpy(path, op->api, len);
    va_list args;
    va_start(args, fmt);
    int n = nl_text_vformat(path + len, sizeof path - len, fmt, args);
    va_end(args);
    if (n < 0 || (size_t)n >= sizeof path - len) {
        free(body);
        dk_finish(op, KIND(NOT_STARTED), 0, "the request is too long for the engine");
        return;
    }
    struct dk_action *a = dk_push(op, DK_DO_REQUEST);
    a->slot = slot;
    a->sink = sink;
    a->method = method;
    a->body = body;
    a->preface = op->preface[0] != '\0' ? op->preface : NULL;
    a->path = need(strdup(path));
    op->busy[slot] = true;
}

void dk_from_start(struct dk_op *op) {
    op->actions[op->last - 1].from_start = true;
}

void dk_since_last(struct dk_op *op) {
    op->actions[op->last - 1].since_last = true;
}

void dk_until_last(struct dk_op *op) {
    op->actions[op->last - 1].until_last = true;
}

void dk_both_ways(struct dk_op *op) {
    op->actions[op->last - 1].both_ways = true;
}

void dk_abort(struct dk_op *op, enum dk_slot slot) {
    if (op->busy[slot]) {
        op->busy[slot] = false;
        dk_push(op, DK_DO_ABORT)->slot = slot;
    }
}

void dk_timer(struct dk_op *op, uint64_t ms) {
    dk_push(op, DK_DO_TIMER)->ms = ms;
}

void dk_output(struct dk_op *op, const void *data, size_t len) {
    if (len > 0) {
        struct dk_action *a = dk_push(op, DK_DO_OUTPUT);
        a->data = need(malloc(len));
        a->len = len;
        memcpy(a->data, data, len);
    }
}

unsigned long long dk_seconds(uint64_t ms) {
    return ms <= 1 ? 0 : (unsigned long long)((ms + 999) / 1000);
}

char *dk_escape(const char *text) {
    // curl_free is free, because nothing replaces libcurl's allocator.
    return text != NULL ? need(curl_easy_escape(nullptr, text, 0)) : NULL;
}

// ---- the end ---------------------------------------------------------------

void dk_finish(struct dk_op *op, Nodelink__V1__TaskResult__Kind kind, int32_t exit_code,
               const char *fmt, ...) {
    if (op->finished) {
        return;
    }
    op->finished = true;
    va_list args;
    va_start(args, fmt);
    nl_text_vformat(op->reason, sizeof op->reason, fmt, args);
    va_end(args);
    nl_text_utf8_mend(op->reason);
    op->report.kind = kind;
    op->report.exit_code = exit_code;
    op->report.reason = op->reason;
    op->report.response = &op->response;
    dk_abort(op, DK_CONTROL);
    dk_abort(op, DK_STREAM);
    dk_push(op, DK_DO_FINISH);
}

void dk_refused(struct dk_op *op, const struct dk_event *e) {
    char text[DK_TEXT_SIZE];
    dk_json_error(e->data, e->len, text, sizeof text);
    op->response.engine_status = (uint32_t)e->status;
    // What it refuses for the request's sake it has not begun.
    bool certain = e->status < 500;
    dk_finish(op, certain ? KIND(NOT_STARTED) : KIND(EXITED), certain ? 0 : 1,
              "the engine refused (%d): %s", e->status, text);
}

void dk_keep_container(struct dk_op *op, const char *id, const char *name) {
    op->response.result_case = NODELINK__V1__DOCKER_OPERATION_RESPONSE__RESULT_CONTAINER;
    op->response.container = &op->container_result;
    op->container_result.id = (char *)(uintptr_t)id;
    op->container_result.name = (char *)(uintptr_t)name;
}

Nodelink__V1__DockerReport *dk_op_report(struct dk_op *op) {
    return &op->report;
}

bool dk_op_started(const struct dk_op *op) {
    return op->started;
}

bool dk_op_cancelled(const struct dk_op *op) {
    return op->cancelled;
}

// ---- the engine ------------------------------------------------------------

static uint64_t time_left(const struct dk_op *op) {
    return op->wait_until_ms > op->now_ms ? op->wait_until_ms - op->now_ms : 0;
}

static void hello(struct dk_op *op) {
    op->step = STEP_HELLO;
    op->api[0] = '\0';
    dk_request(op, DK_CONTROL, DK_SINK_BODY, "GET", NULL, "/version");
    if (op->waiting) {
        dk_timer(op, time_left(op));  // a socket that systemd holds is open, and nobody answers
    }
}

static void give_up(struct dk_op *op) {
    if (op->job->n_leftovers > 0) {
        dk_finish(op, KIND(EXITED), 1, "the Docker engine does not answer");
        return;
    }
    dk_finish(op, KIND(LOST), 0,
              "the Docker engine at %s became unavailable and did not return in time; the outcome "
              "of the operation is unknown%s",
              nl_safe_dir(op->job->socket).s,
              op->cancelled ? ", and it may not have been stopped" : "");
}

static void wait_for_engine(struct dk_op *op) {
    if (!op->waiting) {
        uint64_t wait = op->job->engine_wait_ms;
        op->waiting = true;
        wait = op->cancelled && wait > CANCEL_WAIT_MS ? CANCEL_WAIT_MS : wait;
        op->wait_until_ms = op->now_ms + wait;
    }
    if (op->now_ms >= op->wait_until_ms) {
        give_up(op);
        return;
    }
    op->step = STEP_HELLO;
    dk_timer(op, PAUSE_MS);
}

// An engine that nobody has spoken to need not be waited for, unless it is known to have a
// container of ours.
static bool patient(const struct dk_op *op) {
    return op->begun || op->operation == NULL;
}

static void on_hello(struct dk_op *op, const struct dk_event *e) {
    struct dk_version v;
    if (e->status != 200 || !dk_json_version(e->data, e->len, &v)) {
        if (patient(op)) {
            wait_for_engine(op);
            return;
        }
        dk_finish(op, KIND(NOT_STARTED), 0,
                  "the server at %s is not a Docker engine (status %d); check docker-socket",
                  op->job->socket, e->status);
        return;
    }
    unsigned wanted = op->job->terminal ? API_CONSOLE_SIZE : API_WANTED;
    unsigned use = v.api < wanted ? v.api : wanted;
    use = v.api_min > use ? v.api_min : use;
    if (use < API_MIN || use > v.api) {
        dk_finish(op, patient(op) ? KIND(LOST) : KIND(NOT_STARTED), op->job->n_leftovers > 0,
                  "the Docker engine at %s speaks API %u.%u to %u.%u; 1.25 or later is needed",
                  op->job->socket, v.api_min / 100, v.api_min % 100, v.api / 100, v.api % 100);
        return;
    }
    snprintf(op->api, sizeof op->api, "/v%u.%u", use / 100, use % 100);
    op->api_spoken = use;
    op->begun = true;
    op->waiting = false;
    op->flow->ready(op);
}

static void on_broken(struct dk_op *op, const struct dk_event *e) {
    op->busy[e->slot] = false;
    if (op->step == STEP_HELLO && !patient(op)) {
        dk_finish(op, KIND(NOT_STARTED), 0,
                  "can't reach the Docker engine at %s: %s; check that it is running and that the "
                  "agent may use its socket (docker-socket)",
                  nl_safe_dir(op->job->socket).s, e->text);
        return;
    }
    if (op->step == STEP_HELLO) {
        wait_for_engine(op);
        return;
    }
    op->engine_lost = true;
    dk_abort(op, DK_CONTROL);
    dk_abort(op, DK_STREAM);
    if (op->flow->broken != NULL && op->flow->broken(op)) {
        wait_for_engine(op);
        return;
    }
    dk_finish(
        op, KIND(LOST), 0,
        "the Docker engine became unavailable during the operation (%s); its outcome is unknown",
        e->text);
}

// ---- events ----------------------------------------------------------------

static void on_cancel(struct dk_op *op) {
    if (op->cancelled) {
        return;
    }
    op->cancelled = true;
    if (!op->begun && op->operation != NULL) {
        dk_finish(op, KIND(NOT_STARTED), 0, "cancelled before it started");
    } else if (op->waiting) {
        uint64_t until = op->now_ms + CANCEL_WAIT_MS;
        op->wait_until_ms = until < op->wait_until_ms ? until : op->wait_until_ms;
        if (op->busy[DK_CONTROL]) {
            dk_timer(op, time_left(op));
        }
    }
    // Also while the engine is away: what it was told is not to be begun again.
    if (!op->finished && op->flow->cancel != NULL) {
        op->flow->cancel(op);
    }
}

static void on_size(struct dk_op *op, struct dk_size size) {
    op->redraw = size.columns == op->size.columns && size.rows == op->size.rows;
    op->size = size;
    if (op->flow->resized != NULL) {
        op->flow->resized(op);
    }
}

static void on_timer(struct dk_op *op) {
    if (op->step == STEP_HELLO && !op->busy[DK_CONTROL]) {
        hello(op);
    } else if (op->step == STEP_HELLO && op->waiting && time_left(op) == 0) {
        give_up(op);
    } else if (op->step != STEP_HELLO && op->flow->timer != NULL) {
        op->flow->timer(op);
    }
}

static void on_reply(struct dk_op *op, const struct dk_event *e) {
    op->busy[e->slot] = false;
    if (op->step == STEP_HELLO) {
        on_hello(op, e);
    } else {
        op->flow->reply(op, e);
    }
    if (op->finished && e->text != NULL) {
        dk_pull_explain(op, e->text);
    }
}

static void keep_stream_error(struct dk_op *op, const struct dk_event *e) {
    char *text = op->stream_error;
    if (e->error == NULL || text[0] != '\0') {
        return;
    }
    dk_json_error(e->error, e->error_len, text, sizeof op->stream_error);
    for (size_t len = strlen(text); len > 0 && text[len - 1] == ' '; len--) {
        text[len - 1] = '\0';
    }
    if (text[0] == '\0') {
        snprintf(text, sizeof op->stream_error, "an error without a message");
    }
}

void dk_op_step(struct dk_op *op, uint64_t now_ms, const struct dk_event *e) {
    op->now_ms = now_ms;
    if (op->finished) {
        op->cancelled = op->cancelled || e->type == DK_EV_CANCEL;  // output that waits is left
        return;
    }
    keep_stream_error(op, e);
    switch (e->type) {
        case DK_EV_BEGIN:
            hello(op);
            break;
        case DK_EV_OPEN:
            if (op->flow->open != NULL) {
                op->flow->open(op);
            }
            break;
        case DK_EV_LINE:
            if (op->flow->line != NULL) {
                op->flow->line(op, e);
            }
            break;
        case DK_EV_REPLY:
            on_reply(op, e);
            break;
        case DK_EV_BROKEN:
            on_broken(op, e);
            break;
        case DK_EV_TIMER:
            on_timer(op);
            break;
        case DK_EV_CANCEL:
            on_cancel(op);
            break;
        case DK_EV_SIZE:
            on_size(op, e->size);
            break;
    }
    if (op->finished) {
        dk_add_remarks(op);
    }
}

// ---- making it -------------------------------------------------------------

static const struct dk_flow *flow_of(const Nodelink__V1__DockerJob *job) {
    if (job->n_leftovers > 0) {
        return &DK_FLOW_LEFTOVERS;
    }
    if (job->operation == NULL) {
        return &DK_FLOW_RUN;
    }
    switch (job->operation->operation_case) {
        case OPERATION(RUN):
            return &DK_FLOW_RUN;
        case OPERATION(EXEC):
            return &DK_FLOW_EXEC;
        case OPERATION(LOGS):
            return &DK_FLOW_LOGS;
        case OPERATION(PULL):
            return &DK_FLOW_PULL;
        case OPERATION(STATS):
        case OPERATION(EVENTS):
            return &DK_FLOW_STREAM;
        case OPERATION(_NOT_SET):
            return NULL;
        default:
            return &DK_FLOW_SIMPLE;
    }
}

int dk_op_new(const Nodelink__V1__DockerJob *job, struct dk_op **ret) {
    const struct dk_flow *flow = flow_of(job);
    if (flow == NULL) {
        return NL_EINVAL;
    }
    struct dk_op *op = calloc(1, sizeof *op);
    if (op == NULL) {
        return NL_ENOMEM;
    }
    op->job = job;
    op->operation = job->operation;
    op->flow = flow;
    // Found again, its output comes from its log.
    op->gap = job->operation == NULL;
    nodelink__v1__docker_report__init(&op->report);
    nodelink__v1__docker_operation_response__init(&op->response);
    nodelink__v1__docker_container_result__init(&op->container_result);
    nodelink__v1__docker_exec_result__init(&op->exec_result);
    nodelink__v1__docker_image_result__init(&op->image_result);
    nodelink__v1__docker_count_result__init(&op->count_result);
    *ret = op;
    return NL_OK;
}

void dk_op_free(struct dk_op *op) {
    struct dk_action a;
    while (op != NULL && dk_op_next(op, &a)) {
        dk_action_close(&a);
    }
    free(op);
}
