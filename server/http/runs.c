// Runs over many agents, over HTTP.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/compact.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/config/value.h"
#include "common/json/replay.h"
#include "common/json/unfinished.h"
#include "common/json/view.h"
#include "common/json/warnings.h"
#include "common/proto/messages.h"
#include "common/proto/rerun.h"
#include "server/auth/auth.h"
#include "server/http/api.h"
#include "server/http/call.h"
#include "server/http/list.h"
#include "server/http/preview.h"
#include "server/http/spec.h"
#include "server/jobs/run_groups.h"

enum { PATH_MAX_LEN = 200 };

// ---- long responses ----------------------------------------------------------

typedef Nodelink__V1__CreateRunReply Preview;
typedef Nodelink__V1__GetRunReply RunReply;

enum { TURN_US = 2000, TURN_ELEMENTS = 250 };

// A response with a long array, which is rendered over many turns of the loop so that it does not
// delay other work.
struct response {
    struct nl_http_request *request;  // a reference
    struct nl_server *server;
    struct nl_who who;
    Nodelink__V1__ReplyHeader *header;  // owned
    void *reply;                        // owned
    const char *key;                    // of the array
    size_t next, count;                 // elements
    bool (*add)(struct response *r, size_t i);
    // For the different kinds of `add`.
    json_t *(*render)(const void *reply, size_t i);
    uint32_t batch_end, stage;
    struct nl_run_groups *groups;  // owned; if set, it replaces the array at the end
    struct nl_buf text;
    uv_timer_t timer;
};

// Takes the value.
static bool append_json(struct response *r, json_t *value) {
    int rv = json_dump_callback(value, nl_http_append_json, &r->text, JSON_COMPACT);
    json_decref(value);
    return rv == 0;
}

static bool append_char(struct response *r, char c) {
    return nl_buf_append(&r->text, &c, 1) == NL_OK;
}

static void on_timer_closed(uv_handle_t *timer) {
    struct response *r = timer->data;
    nl_buf_close(&r->text);
    nl_run_groups_free(r->groups);
    nl_rpc_message_free((ProtobufCMessage *)r->header);
    free(r->reply);
    free(r);
}

static void free_response(struct response *r) {
    nl_http_request_unref(r->request);
    uv_close((uv_handle_t *)&r->timer, on_timer_closed);
}

static bool append_separator(struct response *r, size_t i) {
    return i == 0 || append_char(r, ',');
}

static bool end_array(struct response *r) {
    if (r->groups == NULL) {
        return append_char(r, ']');
    }
    r->text.len--;  // removes the opening bracket
    return append_json(r, nl_run_groups_to_json(r->groups, nl_cluster_state(r->server->cluster),
                                                &r->who, ((const RunReply *)r->reply)->run));
}

// Returns NL_OK after the last element, NL_EAGAIN when this turn is used up, or NL_ENOMEM.
static int add_elements(struct response *r) {
    uint64_t end_us = nl_clock_mono_us() + TURN_US;
    for (size_t end = r->next + TURN_ELEMENTS; r->next < r->count; r->next++) {
        if (r->next == end || nl_clock_mono_us() >= end_us) {
            return NL_EAGAIN;
        }
        if (!r->add(r, r->next)) {
            return NL_ENOMEM;
        }
    }
    return end_array(r) ? NL_OK : NL_ENOMEM;
}

static void on_turn(uv_timer_t *timer) {
    struct response *r = timer->data;
    int rv = NL_ECLOSED;
    if (r->server->cluster == NULL) {
        nl_http_fail_status(r->request,
                            &(struct nl_rpc_status){NL_RPC_UNAVAILABLE, "this node is stopping"});
    } else if (!nl_http_request_is_closed(r->request)) {
        rv = add_elements(r);
    }
    if (rv == NL_EAGAIN) {
        uv_timer_start(timer, on_turn, 1, 0);  // with 0, libuv may call it again in this turn
        return;
    }
    if (rv == NL_OK) {
        nl_http_reply_members(r->request, 200, r->header, &r->text, json_object());
    } else if (rv == NL_ENOMEM) {
        nl_http_no_memory(r->request);
    }
    free_response(r);
}

// The response has the members of `others`, followed by the array. Takes `others` and the groups.
static void start_response(const struct response *fields, const Nodelink__V1__ReplyHeader *header,
                           const ProtobufCMessage *reply, json_t *others) {
    struct response *r = malloc(sizeof *r);
    if (r == NULL) {
        json_decref(others);
        nl_run_groups_free(fields->groups);
        nl_http_no_memory(fields->request);
        return;
    }
    *r = *fields;
    nl_http_request_ref(r->request);
    uv_timer_init(r->server->loop, &r->timer);
    r->timer.data = r;
    r->header = (void *)nl_message_clone(&header->base);
    r->reply = nl_message_compact(reply);
    const char *comma = json_object_size(others) > 0 ? "," : "";
    bool ok = append_json(r, others) && r->header != NULL && r->reply != NULL;
    if (ok) {
        r->text.len--;  // removes the closing brace
        ok = nl_buf_printf(&r->text, "%s\"%s\":[", comma, r->key) == NL_OK;
    }
    if (ok) {
        on_turn(&r->timer);
    } else {
        nl_http_no_memory(r->request);
        free_response(r);
    }
}

static bool add_rendered(struct response *r, size_t i) {
    return append_separator(r, i) && append_json(r, r->render(r->reply, i));
}

// The response has the members of `others`, which this takes, and the array `key`.
static void reply_array(struct nl_http_request *request, struct nl_server *server,
                        const ProtobufCMessage *reply, json_t *others, const char *key,
                        size_t count, json_t *(*render)(const void *reply, size_t i)) {
    const struct response r = {
        request, server, .key = key, .count = count, .add = add_rendered, .render = render};
    start_response(&r, *(void **)nl_message_field(reply, "header"), reply, others);
}

static size_t count_hosts(const Nodelink__V1__Run *run) {
    return run->marks.len == run->plan->n_agents ? run->marks.len : 0;
}

static json_t *render_without_hosts(const Nodelink__V1__Run *run) {
    Nodelink__V1__Run summary = *run;
    summary.marks.len = 0;
    return nl_json_run(&summary);
}

static json_t *render_run_host(const void *reply, size_t i) {
    return nl_json_run_host(((const RunReply *)reply)->run, i);
}

static void reply_run(struct nl_http_request *request, struct nl_server *server,
                      const RunReply *reply) {
    reply_array(request, server, &reply->base, render_without_hosts(reply->run), "hosts",
                count_hosts(reply->run), render_run_host);
}

static bool add_to_batch(struct response *r, size_t i) {
    const Nodelink__V1__Run *run = ((const RunReply *)r->reply)->run;
    const struct nl_state *state = nl_cluster_state(r->server->cluster);
    bool is_first = i == r->batch_end;
    if (is_first) {
        r->batch_end = nl_run_next_batch(run, (uint32_t)i, &r->stage);
    }
    return append_separator(r, i) && (!is_first || append_char(r, '[')) &&
           append_json(r, nl_run_batch_host(state, &r->who, run, i)) &&
           (i + 1 < r->batch_end || append_char(r, ']'));
}

static void reply_batches(struct nl_http_request *request, struct nl_server *server,
                          const struct nl_who *who, const RunReply *reply) {
    const struct response r = {request,
                               server,
                               *who,
                               .key = "batches",
                               .count = count_hosts(reply->run),
                               .add = add_to_batch};
    start_response(&r, reply->header, &reply->base, json_object());
}

static bool add_to_group(struct response *r, size_t i) {
    nl_run_groups_add(r->groups, nl_cluster_state(r->server->cluster), &r->who,
                      ((const RunReply *)r->reply)->run, i);
    return true;
}

static void reply_results(struct nl_http_request *request, struct nl_server *server,
                          const struct nl_who *who, const RunReply *reply) {
    const struct response r = {request,
                               server,
                               *who,
                               .key = "groups",
                               .count = count_hosts(reply->run),
                               .add = add_to_group,
                               .groups = nl_run_groups_new()};
    json_t *object = render_without_hosts(reply->run);
    json_object_set_new(object, "plan", nl_json_run_plan(reply->run->plan));
    start_response(&r, reply->header, &reply->base, object);
}

static json_t *render_preview_host(const void *message, size_t i) {
    const Preview *reply = message;
    uint8_t connection = reply->connections.data[i];
    const char *state = connection == 0
                            ? "absent"
                            : nl_format_connection((Nodelink__V1__AgentConnection)connection);
    json_t *host = json_pack("{s:s, s:s, s:b}", "agent", reply->run->plan->agents[i], "state",
                             state, "paused", (int)reply->paused.data[i]);
    return nl_json_host_place(host, reply->run, i);
}

void nl_http_reply_preview(struct nl_http_request *request, struct nl_server *server,
                           const Nodelink__V1__ReplyHeader *header, const Preview *reply) {
    const Nodelink__V1__RunPlan *plan = reply->run->plan;
    const struct response r = {request,
                               server,
                               .key = "hosts",
                               .count = plan->n_agents,
                               .add = add_rendered,
                               .render = render_preview_host};
    json_t *object = json_pack("{s:b, s:o, s:s, s:s}", "dry_run", 1, "plan", nl_json_run_plan(plan),
                               "obstacle", reply->obstacle, "plan_digest", reply->plan_digest);
    nl_json_warnings(object, reply->warnings, reply->n_warnings);
    if (reply->n_unfinished > 0) {
        json_object_set_new(object, "unfinished",
                            nl_json_unfinished(reply->unfinished, reply->n_unfinished));
    }
    start_response(&r, header, &reply->base, object);
}

// ---- list, show --------------------------------------------------------------

// Like nl_http_read, for a reply that is rendered over several turns.
static void read_then(struct nl_http_request *request, struct nl_server *server, const char *method,
                      ProtobufCMessage *message, const struct nl_query *params, nl_http_next next) {
    Nodelink__V1__ReadOptions read = NODELINK__V1__READ_OPTIONS__INIT;
    Nodelink__V1__ReadOptions **field = nl_message_field(message, "read");
    const struct nl_query options[] = {NL_QUERY_READ(&read), {0}};
    if (nl_http_query_both(request, params, options)) {
        *field = &read;
        nl_http_call_then(request, server, method, message, next);
        *field = NULL;
    }
}

static json_t *render_listed_run(const void *reply, size_t i) {
    return nl_json_run(((const Nodelink__V1__ListRunsReply *)reply)->runs[i]);
}

static void render_run_list(struct nl_http_request *request, struct nl_server *server,
                            const ProtobufCMessage *message) {
    const Nodelink__V1__ListRunsReply *reply = (const void *)message;
    reply_array(request, server, message, json_pack("{s:s}", "next_page", reply->next_page_token),
                "runs", reply->n_runs, render_listed_run);
}

void nl_http_runs_list(struct nl_http_request *request, void *user) {
    Nodelink__V1__ListRunsRequest m = NODELINK__V1__LIST_RUNS_REQUEST__INIT;
    const struct nl_query params[] = {NL_QUERY("schedule", &m.schedule),
                                      NL_QUERY("failed", &m.failed),
                                      NL_QUERY("since_ms", &m.since_ms),
                                      NL_QUERY("until_ms", &m.until_ms),
                                      NL_QUERY("retry_of", &m.retry_of),
                                      NL_QUERY("job", &m.job),
                                      NL_QUERY("active", &m.active),
                                      NL_QUERY("latest", &m.latest),
                                      NL_QUERY("limit", &m.limit),
                                      NL_QUERY("page", &m.page_token),
                                      {0}};
    read_then(request, user, "ListRuns", &m.base, params, render_run_list);
}

static void render_run(struct nl_http_request *request, struct nl_server *server,
                       const ProtobufCMessage *message) {
    reply_run(request, server, (const void *)message);
}

// Identifies the caller. Returns false after sending an error response.
static bool identify_caller(struct nl_http_request *request, const struct nl_server *server,
                            struct nl_who *ret) {
    if (server->cluster == NULL) {
        nl_http_fail_status(request,
                            &(struct nl_rpc_status){NL_RPC_UNAVAILABLE, "this node is stopping"});
        return false;
    }
    nl_auth_who(server, nl_http_token(request), ret);
    return true;
}

static void render_run_batches(struct nl_http_request *request, struct nl_server *server,
                               const ProtobufCMessage *message) {
    const Nodelink__V1__GetRunReply *reply = (const void *)message;
    struct nl_who who;
    if (identify_caller(request, server, &who)) {
        reply_batches(request, server, &who, reply);
    }
}

static void render_run_results(struct nl_http_request *request, struct nl_server *server,
                               const ProtobufCMessage *message) {
    const Nodelink__V1__GetRunReply *reply = (const void *)message;
    struct nl_who who;
    if (identify_caller(request, server, &who)) {
        reply_results(request, server, &who, reply);
    }
}

static void get_run(struct nl_http_request *request, struct nl_server *server, nl_http_next next) {
    Nodelink__V1__GetRunRequest m = NODELINK__V1__GET_RUN_REQUEST__INIT;
    const struct nl_query params[] = {{0}};
    m.run_id = nl_message_text(nl_http_request_param(request, 0));
    read_then(request, server, "GetRun", &m.base, params, next);
}

void nl_http_runs_show(struct nl_http_request *request, void *user) {
    get_run(request, user, render_run);
}

void nl_http_runs_results(struct nl_http_request *request, void *user) {
    get_run(request, user, render_run_results);
}

void nl_http_runs_batches(struct nl_http_request *request, void *user) {
    get_run(request, user, render_run_batches);
}

// ---- create ------------------------------------------------------------------

static void render_created_run(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__CreateRunReply *reply = (const void *)message;
    char path[PATH_MAX_LEN];
    uint32_t agents = 0;
    for (size_t i = 0; i < reply->run->n_counts; i++) {
        agents += reply->run->counts[i];
    }
    snprintf(path, sizeof path, "/v1/runs/%s", reply->run->id);
    nl_http_set_header(request, "Location", path);
    json_t *object = json_pack("{s:s, s:s, s:b, s:I}", "id", reply->run->id, "state",
                               nl_run_state_name(reply->run), "existed", (int)reply->existed,
                               "agents", (json_int_t)agents);
    nl_json_warnings(object, reply->warnings, reply->n_warnings);
    if (reply->n_unfinished > 0) {
        json_object_set_new(object, "unfinished",
                            nl_json_unfinished(reply->unfinished, reply->n_unfinished));
    }
    nl_json_add_replay(object, reply->existed, reply->run->created_ms);
    nl_http_reply_json(request, reply->existed ? 200 : 201, reply->header, object);
}

static void render_run_preview(struct nl_http_request *request, struct nl_server *server,
                               const ProtobufCMessage *message) {
    const Nodelink__V1__CreateRunReply *reply = (const void *)message;
    nl_http_reply_preview(request, server, reply->header, reply);
}

static void call_create_run(struct nl_http_request *request, struct nl_server *server,
                            Nodelink__V1__CreateRunRequest *m) {
    m->client_version = NL_PLAN_RESUME_VERSION;
    m->with_plan = true;
    if (m->dry_run) {
        nl_http_call_then(request, server, "CreateRun", &m->base, render_run_preview);
    } else {
        nl_http_call(request, server, "CreateRun", &m->base, render_created_run);
    }
}

void nl_http_create_run(struct nl_http_request *request, struct nl_server *server, json_t *body) {
    static const char *const fields[][2] = {
        {"id", "run_id"}, {"selection", "selection"}, {NULL, NULL}};
    char why[512];
    Nodelink__V1__CreateRunRequest *m =
        (void *)nl_message_new(&nodelink__v1__create_run_request__descriptor);
    if (m == NULL) {
        nl_http_no_memory(request);
        return;
    }
    const struct nl_plan_body layout = {&m->base, fields, &m->plan};
    const struct nl_query params[] = {NL_QUERY("dry-run", &m->dry_run),
                                      NL_QUERY("strict", &m->strict),
                                      NL_QUERY_IF_PLAN(&m->if_plan),
                                      NL_QUERY_OTHER("id"),
                                      {0}};
    if (nl_http_query(request, params) && nl_http_take_id(request, body) &&
        nl_http_taken(request, nl_http_plan_parse(body, &layout, why, sizeof why), why)) {
        call_create_run(request, server, m);
    }
    m->if_plan = nl_message_text(NULL);  // it belongs to the request
    protobuf_c_message_free_unpacked(&m->base, NULL);
}

void nl_http_runs_begin(struct nl_http_request *request, void *user) {
    json_t *body = nl_http_take_fields(request);
    if (body != NULL) {
        nl_http_create_run(request, user, body);
    }
    json_decref(body);
}

// ---- retry -------------------------------------------------------------------

static void refuse_empty_retry(struct nl_http_request *request, const Nodelink__V1__Run *run) {
    uint32_t unknown = nl_run_count_unknown(run);
    char why[NL_NO_RETRY_SIZE];
    if (unknown == 0) {
        nl_http_fail(request, 409, "FAILED_PRECONDITION", "",
                     "failed: run %s %s, so there is nothing to retry", run->id,
                     nl_run_why_no_retry(run, why));
        return;
    }
    nl_http_fail(request, 409, "FAILED_PRECONDITION",
                 "check those hosts; unknown=true runs the command there again",
                 "failed: the outcome of run %s is unknown on %u agent%s, and no other agent is "
                 "left to retry; nothing was done",
                 run->id, unknown, unknown == 1 ? "" : "s");
}

static bool query_retry(struct nl_http_request *request, Nodelink__V1__CreateRunRequest *m) {
    const struct nl_query params[] = {NL_QUERY("id", &m->run_id),
                                      NL_QUERY("unknown", &m->retry_unknown),
                                      NL_QUERY("overwrite-newer", &m->overwrite_newer),
                                      NL_QUERY("dry-run", &m->dry_run),
                                      NL_QUERY_IF_PLAN(&m->if_plan),
                                      {0}};
    return nl_http_query(request, params);
}

static void create_retry_run(struct nl_http_request *request, struct nl_server *server,
                             const ProtobufCMessage *message) {
    const Nodelink__V1__Run *run = ((const Nodelink__V1__GetRunReply *)(const void *)message)->run;
    Nodelink__V1__CreateRunRequest m = NODELINK__V1__CREATE_RUN_REQUEST__INIT;
    const char *problem = nl_run_retry_problem(run);
    struct nl_run_retry again;
    if (!query_retry(request, &m)) {
        return;
    }
    if (problem != NULL) {
        nl_http_fail(request, 409, "FAILED_PRECONDITION", "", "failed: run %s %s", run->id,
                     problem);
        return;
    }
    if (nl_run_retry_open(run, m.retry_unknown, true, &again) != NL_OK) {
        nl_http_no_memory(request);
    } else if (again.request.plan.n_agents == 0) {
        refuse_empty_retry(request, run);
    } else {
        m.plan = &again.request.plan;
        call_create_run(request, server, &m);
    }
    nl_run_retry_close(&again);
}

void nl_http_runs_retry(struct nl_http_request *request, void *user) {
    Nodelink__V1__GetRunRequest m = NODELINK__V1__GET_RUN_REQUEST__INIT;
    Nodelink__V1__CreateRunRequest retry = NODELINK__V1__CREATE_RUN_REQUEST__INIT;
    if (query_retry(request, &retry)) {
        m.run_id = nl_message_text(nl_http_request_param(request, 0));
        m.for_retry = true;
        m.retry_id = retry.run_id;
        nl_http_call_then(request, user, "GetRun", &m.base, create_retry_run);
    }
}

// ---- change ------------------------------------------------------------------

static void render_run_change(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__ChangeRunReply *reply = (const void *)message;
    Nodelink__V1__Run run = NODELINK__V1__RUN__INIT;
    run.state = reply->state;
    nl_http_reply_json(request, 200, reply->header,
                       json_pack("{s:s, s:s, s:b}", "id", nl_http_request_param(request, 0),
                                 "state", nl_run_state_name(&run), "changed", (int)reply->changed));
}

static bool query_if_pause(struct nl_http_request *request, uint32_t *ret) {
    const char *text = nl_http_request_query(request, "if-pause");
    uint64_t pause = 0;
    if (text != NULL && (nl_parse_u64(text, &pause) != NL_OK || pause == 0 || pause > UINT32_MAX)) {
        nl_http_refuse(request, "if-pause must be the `pause` number of a paused run");
        return false;
    }
    *ret = (uint32_t)pause;
    return true;
}

static void call_change_run(struct nl_http_request *request, struct nl_server *server,
                            Nodelink__V1__RunChange__Verb verb) {
    Nodelink__V1__ChangeRunRequest m = NODELINK__V1__CHANGE_RUN_REQUEST__INIT;
    const struct nl_query params[] = {
        NL_QUERY("reason", &m.reason), NL_QUERY_OTHER("if-pause"), {0}};
    m.run_id = nl_message_text(nl_http_request_param(request, 0));
    m.verb = verb;
    if (nl_http_query(request, params) && query_if_pause(request, &m.if_pause)) {
        nl_http_call(request, server, "ChangeRun", &m.base, render_run_change);
    }
}

void nl_http_runs_pause(struct nl_http_request *request, void *user) {
    call_change_run(request, user, NODELINK__V1__RUN_CHANGE__VERB__PAUSE);
}

void nl_http_runs_resume(struct nl_http_request *request, void *user) {
    call_change_run(request, user, NODELINK__V1__RUN_CHANGE__VERB__RESUME);
}

void nl_http_runs_cancel(struct nl_http_request *request, void *user) {
    call_change_run(request, user, NODELINK__V1__RUN_CHANGE__VERB__CANCEL);
}

// ---- unfinished hosts --------------------------------------------------------

static void render_unfinished(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__UnfinishedReply *reply = (const void *)message;
    nl_http_reply_json(request, 200, reply->header, nl_json_unfinished_reply(reply));
}

static json_t *render_unfinished_host(const void *record, const void *reply) {
    (void)reply;
    return nl_json_unfinished_host(record);
}

static json_t *render_unfinished_count(const void *message) {
    const Nodelink__V1__UnfinishedReply *reply = message;
    return json_pack("{s:I}", "count", (json_int_t)reply->count);
}

void nl_http_unfinished_list(struct nl_http_request *request, void *user) {
    static const struct nl_http_list list = {.method = "ListUnfinished",
                                             .arrays = {{"hosts", "hosts", render_unfinished_host}},
                                             .summary = render_unfinished_count};
    Nodelink__V1__ListUnfinishedRequest m = NODELINK__V1__LIST_UNFINISHED_REQUEST__INIT;
    const struct nl_query params[] = {NL_QUERY("run", &m.run_id), {0}};
    nl_http_list(request, user, &list, &m.base, params);
}

void nl_http_unfinished_clear(struct nl_http_request *request, void *user) {
    Nodelink__V1__ClearUnfinishedRequest m = NODELINK__V1__CLEAR_UNFINISHED_REQUEST__INIT;
    const struct nl_query params[] = {
        NL_QUERY("selection", &m.selection),
        NL_QUERY_NOT_EMPTY("service", &m.service, "leave it out to clear the records of all"),
        {0}};
    nl_http_query_call(request, user, "ClearUnfinished", &m.base, params, render_unfinished);
}

// ---- failure records -------------------------------------------------------

static json_t *render_failure(const void *reply, size_t i) {
    const Nodelink__V1__Failure *f = ((const Nodelink__V1__ListFailuresReply *)reply)->failures[i];
    return json_pack("{s:I, s:I, s:s, s:s, s:s, s:s, s:s, s:s, s:s, s:s, s:s, s:s}", "sequence",
                     (json_int_t)f->sequence, "time_ms", (json_int_t)f->time_ms, "kind", f->kind,
                     "id", f->id, "agents", f->agents, "result", f->result, "reason", f->reason,
                     "cmd", f->cmd, "schedule", f->schedule, "submitted_by", f->submitted_by,
                     "late_result", f->late_result, "job", f->job);
}

static void render_failure_list(struct nl_http_request *request, struct nl_server *server,
                                const ProtobufCMessage *message) {
    const Nodelink__V1__ListFailuresReply *reply = (const void *)message;
    json_t *others = json_pack("{s:s, s:I}", "next_page", reply->next_page_token,
                               "complete_after_ms", (json_int_t)reply->complete_after_ms);
    reply_array(request, server, message, others, "failures", reply->n_failures, render_failure);
}

void nl_http_failures_list(struct nl_http_request *request, void *user) {
    Nodelink__V1__ListFailuresRequest m = NODELINK__V1__LIST_FAILURES_REQUEST__INIT;
    const struct nl_query params[] = {NL_QUERY("since_ms", &m.since_ms),
                                      NL_QUERY("until_ms", &m.until_ms),
                                      NL_QUERY("limit", &m.limit),
                                      NL_QUERY("page", &m.page_token),
                                      {0}};
    read_then(request, user, "ListFailures", &m.base, params, render_failure_list);
}
