#include "server/http/run_replies.h"

#include <stdlib.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/json/unfinished.h"
#include "common/json/view.h"
#include "common/json/warnings.h"
#include "common/proto/messages.h"
#include "server/jobs/run_groups.h"

typedef Nodelink__V1__CreateRunReply Preview;
typedef Nodelink__V1__GetRunReply RunReply;

enum { TURN_US = 2000, TURN_ELEMENTS = 250 };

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

// ---- turns -------------------------------------------------------------------

static void on_timer_closed(uv_handle_t *timer) {
    struct response *r = timer->data;
    nl_buf_close(&r->text);
    nl_run_groups_free(r->groups);
    nl_rpc_message_free((ProtobufCMessage *)r->header);
    nl_rpc_message_free(r->reply);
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
    r->reply = nl_message_clone(reply);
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

// ---- responses ---------------------------------------------------------------

static bool add_rendered(struct response *r, size_t i) {
    return append_separator(r, i) && append_json(r, r->render(r->reply, i));
}

void nl_http_reply_array(struct nl_http_request *request, struct nl_server *server,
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

void nl_http_reply_run(struct nl_http_request *request, struct nl_server *server,
                       const RunReply *reply) {
    nl_http_reply_array(request, server, &reply->base, render_without_hosts(reply->run), "hosts",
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

void nl_http_reply_batches(struct nl_http_request *request, struct nl_server *server,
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

void nl_http_reply_results(struct nl_http_request *request, struct nl_server *server,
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
