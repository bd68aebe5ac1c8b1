#include "server/http/run_hosts.h"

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

enum { TURN_US = 2000 };

struct response {
    struct nl_http_request *request;  // a reference
    struct nl_server *server;
    struct nl_who who;
    Nodelink__V1__ReplyHeader *header;  // owned
    void *reply;                        // owned
    bool (*append_host)(struct response *r, uint32_t i);
    uint32_t next, count;       // hosts
    uint32_t batch_end, stage;  // for nl_run_next_batch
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
    nl_rpc_message_free((ProtobufCMessage *)r->header);
    nl_rpc_message_free(r->reply);
    free(r);
}

static void free_response(struct response *r) {
    nl_http_request_unref(r->request);
    uv_close((uv_handle_t *)&r->timer, on_timer_closed);
}

// Returns NL_OK after the last host, NL_EAGAIN when this turn's time is used up, or NL_ENOMEM.
static int append_hosts(struct response *r) {
    uint64_t end_us = nl_clock_mono_us() + TURN_US;
    for (; r->next < r->count; r->next++) {
        if (nl_clock_mono_us() >= end_us) {
            return NL_EAGAIN;
        }
        if ((r->next > 0 && !append_char(r, ',')) || !r->append_host(r, r->next)) {
            return NL_ENOMEM;
        }
    }
    return append_char(r, ']') ? NL_OK : NL_ENOMEM;
}

static void on_turn(uv_timer_t *timer) {
    struct response *r = timer->data;
    int rv = NL_ECLOSED;
    if (r->server->cluster == NULL) {
        nl_http_fail_status(r->request,
                            &(struct nl_rpc_status){NL_RPC_UNAVAILABLE, "this node is stopping"});
    } else if (!nl_http_request_is_closed(r->request)) {
        rv = append_hosts(r);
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

// The response has the members of `others`, followed by the array `key`. Takes `others`.
static void start_response(const struct response *fields, const Nodelink__V1__ReplyHeader *header,
                           const ProtobufCMessage *reply, json_t *others, const char *key) {
    struct response *r = malloc(sizeof *r);
    if (r == NULL) {
        json_decref(others);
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
        ok = nl_buf_printf(&r->text, "%s\"%s\":[", comma, key) == NL_OK;
    }
    if (ok) {
        on_turn(&r->timer);
    } else {
        nl_http_no_memory(r->request);
        free_response(r);
    }
}

// ---- responses ---------------------------------------------------------------

static uint32_t count_hosts(const Nodelink__V1__Run *run) {
    return run->marks.len == run->plan->n_agents ? (uint32_t)run->marks.len : 0;
}

static bool append_run_host(struct response *r, uint32_t i) {
    return append_json(r, nl_json_run_host(((const RunReply *)r->reply)->run, i));
}

void nl_http_reply_run(struct nl_http_request *request, struct nl_server *server,
                       const RunReply *reply) {
    const struct response r = {request, server, .append_host = append_run_host,
                               .count = count_hosts(reply->run)};
    Nodelink__V1__Run summary = *reply->run;
    summary.marks.len = 0;  // omits the `hosts` field from the JSON
    start_response(&r, reply->header, &reply->base, nl_json_run(&summary), "hosts");
}

static bool append_batch_host(struct response *r, uint32_t i) {
    const Nodelink__V1__Run *run = ((const RunReply *)r->reply)->run;
    bool is_first = i == r->batch_end;
    if (is_first) {
        r->batch_end = nl_run_next_batch(run, i, &r->stage);
    }
    return (!is_first || append_char(r, '[')) &&
           append_json(r,
                       nl_run_batch_host(nl_cluster_state(r->server->cluster), &r->who, run, i)) &&
           (i + 1 < r->batch_end || append_char(r, ']'));
}

void nl_http_reply_batches(struct nl_http_request *request, struct nl_server *server,
                           const struct nl_who *who, const RunReply *reply) {
    const struct response r = {request, server, *who, .append_host = append_batch_host,
                               .count = count_hosts(reply->run)};
    start_response(&r, reply->header, &reply->base, json_object(), "batches");
}

static bool append_preview_host(struct response *r, uint32_t i) {
    const Preview *reply = r->reply;
    uint8_t connection = reply->connections.data[i];
    const char *state = connection == 0
                            ? "absent"
                            : nl_format_connection((Nodelink__V1__AgentConnection)connection);
    json_t *host = json_pack("{s:s, s:s, s:b}", "agent", reply->run->plan->agents[i], "state",
                             state, "paused", (int)reply->paused.data[i]);
    return append_json(r, nl_json_host_place(host, reply->run, i));
}

void nl_http_reply_preview(struct nl_http_request *request, struct nl_server *server,
                           const Nodelink__V1__ReplyHeader *header, const Preview *reply) {
    const Nodelink__V1__RunPlan *plan = reply->run->plan;
    const struct response r = {request, server, .append_host = append_preview_host,
                               .count = (uint32_t)plan->n_agents};
    json_t *object = json_pack("{s:b, s:o, s:s, s:s}", "dry_run", 1, "plan", nl_json_run_plan(plan),
                               "obstacle", reply->obstacle, "plan_digest", reply->plan_digest);
    nl_json_warnings(object, reply->warnings, reply->n_warnings);
    if (reply->n_unfinished > 0) {
        json_object_set_new(object, "unfinished",
                            nl_json_unfinished(reply->unfinished, reply->n_unfinished));
    }
    start_response(&r, header, &reply->base, object, "hosts");
}
