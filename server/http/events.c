// GET /v1/events: the changes of all tasks and agents, from the ones that the state remembers.
//
// Each subscriber has a place and fetches what comes after it; so one that resumes, one that waited
// for room and one at the end are the same. Who falls behind what is remembered is cut off while
// connected, and told of the gap when it comes back.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/log.h"
#include "common/json/view.h"
#include "common/proto/labels.h"
#include "server/http/api.h"
#include "server/http/call.h"
#include "server/http/sse.h"

enum { SCAN_MAX = 2000 };  // in one turn

struct events_sub {
    struct nl_sse_sub base;
    struct nl_labels labels;
    struct nl_who who;  // whose
};

static struct events_sub *as_events(struct nl_sse_sub *sub) {
    return NL_CONTAINER(sub, struct events_sub, base);
}

static const struct nl_state *state_of(const struct nl_sse_sub *sub) {
    return nl_cluster_state(nl_sse_server(sub->sse)->cluster);
}

// ---- filters ---------------------------------------------------------------

// Among the values of this parameter, or there are none.
static bool among(const struct nl_http_request *request, const char *parameter, const char *text) {
    const char *value;
    bool any = false;
    for (size_t at = 0; (value = nl_http_query_next(request, parameter, &at)) != NULL; any = true) {
        if (strcmp(value, text) == 0) {
            return true;
        }
    }
    return !any;
}

// Those of a task that was pruned meanwhile are not known: rather one too many.
static bool labels_match(const struct events_sub *sub, const struct nl_event *event) {
    const struct nl_state *state = state_of(&sub->base);
    const struct nl_labels *wanted = &sub->labels;
    if (wanted->count == 0) {
        return true;
    }
    if (event->kind == NL_EVENT_TASK) {
        const struct nl_task *task = nl_state_task(state, event->id);
        return task == NULL || nl_labels_match(task->spec->labels, task->spec->n_labels,
                                               wanted->pointers, wanted->count);
    }
    const struct nl_agent *agent = nl_state_agent(state, event->id);
    size_t n = 0;
    Nodelink__V1__Label **labels = agent != NULL ? nl_agent_labels(agent, &n) : NULL;
    return agent == NULL || nl_labels_match(labels, n, wanted->pointers, wanted->count);
}

static bool shows(const struct events_sub *sub, const struct nl_event *event, const char *agent) {
    const struct nl_task *task =
        event->kind == NL_EVENT_TASK ? nl_state_task(state_of(&sub->base), event->id) : NULL;
    return nl_access_shows(state_of(&sub->base), &sub->who, agent != NULL ? agent : "", task);
}

static bool wanted(const struct events_sub *sub, const struct nl_event *event) {
    const struct nl_http_request *request = sub->base.request;
    bool task = event->kind == NL_EVENT_TASK;
    const char *state = task ? nl_format_task_state((Nodelink__V1__TaskState)event->state)
                             : nl_format_connection((Nodelink__V1__AgentConnection)event->state);
    const char *agent = task ? event->agent_id : event->id;
    return shows(sub, event, agent) && among(request, "kind", task ? "task" : "agent") &&
           among(request, "state", state) && among(request, "agent", agent != NULL ? agent : "") &&
           labels_match(sub, event);
}

// ---- telling ---------------------------------------------------------------

static int tell(struct nl_sse_sub *sub, const struct nl_event *event) {
    struct nl_cursor at = {.index = event->index, .sequence = event->sequence};
    if (!wanted(as_events(sub), event)) {
        sub->at = at;
        return NL_OK;
    }
    return nl_sse_write_change(sub, event->kind == NL_EVENT_TASK ? "task" : "agent", &at, event);
}

static struct nl_cursor latest_position(const struct nl_state *state) {
    return (struct nl_cursor){.index = nl_state_index(state), .sequence = UINT32_MAX};
}

// Sends a gap event if the stream cannot continue exactly at its cursor. Returns false if that
// write fails.
static bool report_any_gap(struct nl_sse_sub *sub) {
    const struct nl_state *state = state_of(sub);
    const char *reason = sub->restored ? NL_SSE_RESTORED_TEXT : "more happened than is remembered";
    struct nl_cursor to = sub->at;
    if (!nl_state_events_complete(state, to.index, to.sequence)) {
        const struct nl_event *oldest = nl_state_event(state, 0);
        to = (struct nl_cursor){.index = oldest->index, .sequence = oldest->sequence - 1};
    } else if (!sub->restored) {
        return true;
    } else if (to.index > nl_state_index(state)) {
        to = latest_position(state);
    }
    char from_text[NL_CURSOR_TEXT], to_text[NL_CURSOR_TEXT];
    nl_cursor_format(&sub->at, from_text);
    nl_sse_format_cursor(sub, &to, to_text);
    return nl_sse_printf(sub, "gap", &to, "{\"from\":\"%s\",\"to\":\"%s\",\"reason\":\"%s\"}",
                         from_text, to_text, reason) == NL_OK;
}

static void go_on(struct nl_sse_sub *sub) {
    const struct nl_state *state = state_of(sub);
    if (sub->blocked) {
        return;
    }
    if (!nl_state_events_complete(state, sub->at.index, sub->at.sequence)) {
        nl_log(NL_LOG_WARN, "events", "reader cut off: it fell behind", "peer",
               nl_http_request_peer(sub->request), NULL);
        nl_http_stream_abort(sub->request);
        sub->blocked = true;
        return;
    }
    uint32_t n = nl_state_event_first(state, sub->at.index, sub->at.sequence);
    const struct nl_event *event = nl_state_event(state, n);
    for (uint32_t i = 0; event != NULL && i < SCAN_MAX; i++) {
        if (tell(sub, event) != NL_OK) {
            return;
        }
        event = nl_state_event(state, ++n);
    }
    if (event != NULL) {
        nl_sse_wake(sub->sse);
    }
}

static void ready(struct nl_sse_sub *sub) {
    const struct nl_state *state = state_of(sub);
    if (!nl_http_who(sub->request, nl_sse_server(sub->sse), &as_events(sub)->who)) {
        return;
    }
    nl_sse_begin(sub);
    if (!sub->resumed) {
        // A place to come back to, before anything has happened.
        sub->at = latest_position(state);
        char id[NL_CURSOR_TEXT], text[NL_CURSOR_TEXT + 16];
        nl_sse_format_cursor(sub, &sub->at, id);
        int n = snprintf(text, sizeof text, "id: %s\n\n", id);
        nl_http_stream_write(sub->request, text, (size_t)n);
    } else if (!report_any_gap(sub)) {
        return;
    }
    go_on(sub);
}

static void events_free(struct nl_sse_sub *sub) {
    nl_labels_close(&as_events(sub)->labels);
    free(as_events(sub));
}

void nl_http_events(struct nl_http_request *request, void *user) {
    static const struct nl_sse_kind kind = {
        .ready = ready, .changed = go_on, .writable = go_on, .free = events_free};
    static const struct nl_query params[] = {NL_QUERY_MANY("agent"),
                                             NL_QUERY_MANY("label"),
                                             NL_QUERY_MANY("state"),
                                             NL_QUERY_MANY("kind"),
                                             {0}};
    struct events_sub *sub = calloc(1, sizeof *sub);
    if (sub == NULL) {
        nl_http_no_memory(request);
        return;
    }
    if (!nl_http_query_agent_names(request) || !nl_http_query_labels(request, &sub->labels)) {
        events_free(&sub->base);
        return;
    }
    nl_sse_start(&sub->base, user, request, &kind, params);
}
