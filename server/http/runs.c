// Runs over many agents, over HTTP.
#include <stdio.h>
#include <string.h>

#include "common/base/err.h"
#include "common/json/view.h"
#include "common/proto/messages.h"
#include "server/http/api.h"
#include "server/http/call.h"
#include "server/http/plan.h"

enum { PATH_MAX_LEN = 200 };

// ---- list, show --------------------------------------------------------------

static void listed(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__ListRunsReply *reply = (const void *)message;
    json_t *runs = json_array();
    for (size_t i = 0; i < reply->n_runs; i++) {
        json_array_append_new(runs, nl_json_run(reply->runs[i]));
    }
    nl_http_reply_json(request, 200, reply->header,
                       json_pack("{s:o, s:s}", "runs", runs, "next_page", reply->next_page_token));
}

void nl_http_runs_list(struct nl_http_request *request, void *user) {
    static const char *const known[] = {"schedule", "limit", "page", "min-index", "stale", NULL};
    Nodelink__V1__ReadOptions read;
    Nodelink__V1__ListRunsRequest m = NODELINK__V1__LIST_RUNS_REQUEST__INIT;
    m.read = &read;
    m.schedule = nl_message_text(nl_http_request_query(request, "schedule"));
    m.page_token = nl_message_text(nl_http_request_query(request, "page"));
    if (nl_http_query_known(request, known) && nl_http_query_read(request, &read) &&
        nl_http_query_limit(request, &m.limit)) {
        nl_http_call(request, user, "ListRuns", &m.base, listed);
    }
}

static void shown(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__GetRunReply *reply = (const void *)message;
    nl_http_reply_json(request, 200, reply->header, nl_json_run(reply->run));
}

void nl_http_runs_show(struct nl_http_request *request, void *user) {
    static const char *const known[] = {"min-index", "stale", NULL};
    Nodelink__V1__ReadOptions read;
    Nodelink__V1__GetRunRequest m = NODELINK__V1__GET_RUN_REQUEST__INIT;
    m.read = &read;
    m.run_id = nl_message_text(nl_http_request_param(request, 0));
    if (nl_http_query_known(request, known) && nl_http_query_read(request, &read)) {
        nl_http_call(request, user, "GetRun", &m.base, shown);
    }
}

// ---- begin -------------------------------------------------------------------

static void begun(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__CreateRunReply *reply = (const void *)message;
    char path[PATH_MAX_LEN];
    uint32_t agents = 0;
    for (size_t i = 0; i < reply->run->n_counts; i++) {
        agents += reply->run->counts[i];
    }
    snprintf(path, sizeof path, "/v1/runs/%s", reply->run->id);
    nl_http_set_header(request, "Location", path);
    nl_http_reply_json(request, reply->existed ? 200 : 201, reply->header,
                       json_pack("{s:s, s:s, s:b, s:I}", "id", reply->run->id, "state",
                                 nl_run_state_name(reply->run), "existed", (int)reply->existed,
                                 "agents", (json_int_t)agents));
}

void nl_http_runs_begin(struct nl_http_request *request, void *user) {
    static const char *const known[] = {NULL};
    static const char *const fields[][2] = {
        {"id", "run_id"}, {"selection", "selection"}, {NULL, NULL}};
    char why[512];
    size_t len = 0;
    const char *text = nl_http_request_body(request, &len);
    Nodelink__V1__CreateRunRequest *m =
        (void *)nl_message_new(&nodelink__v1__create_run_request__descriptor);
    if (m == NULL) {
        nl_http_no_memory(request);
        return;
    }
    const struct nl_plan_body body = {&m->base, fields, &m->plan};
    if (nl_http_query_known(request, known) &&
        nl_http_taken(request, nl_http_plan_parse(text, len, &body, why, sizeof why), why)) {
        nl_http_call(request, user, "CreateRun", &m->base, begun);
    }
    protobuf_c_message_free_unpacked(&m->base, NULL);
}

// ---- change ------------------------------------------------------------------

static void changed(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__ChangeRunReply *reply = (const void *)message;
    Nodelink__V1__Run run = NODELINK__V1__RUN__INIT;
    run.state = reply->state;
    nl_http_reply_json(request, 200, reply->header,
                       json_pack("{s:s, s:s, s:b}", "id", nl_http_request_param(request, 0),
                                 "state", nl_run_state_name(&run), "changed", (int)reply->changed));
}

static void change(struct nl_http_request *request, struct nl_server *server,
                   Nodelink__V1__RunChange__Verb verb) {
    static const char *const known[] = {"reason", NULL};
    Nodelink__V1__ChangeRunRequest m = NODELINK__V1__CHANGE_RUN_REQUEST__INIT;
    m.run_id = nl_message_text(nl_http_request_param(request, 0));
    m.reason = nl_message_text(nl_http_request_query(request, "reason"));
    m.verb = verb;
    if (nl_http_query_known(request, known)) {
        nl_http_call(request, server, "ChangeRun", &m.base, changed);
    }
}

void nl_http_runs_pause(struct nl_http_request *request, void *user) {
    change(request, user, NODELINK__V1__RUN_CHANGE__VERB__PAUSE);
}

void nl_http_runs_resume(struct nl_http_request *request, void *user) {
    change(request, user, NODELINK__V1__RUN_CHANGE__VERB__RESUME);
}

void nl_http_runs_cancel(struct nl_http_request *request, void *user) {
    change(request, user, NODELINK__V1__RUN_CHANGE__VERB__CANCEL);
}
