// HTTP routes for the cluster: its nodes, their health, leadership, and the work that is on hold.
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/json/view.h"
#include "common/proto/messages.h"
#include "server/http/api.h"
#include "server/http/call.h"
#include "server/http/list.h"
#include "server/node/survey.h"

static void render_node_list(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__GetStatusReply *r = (const void *)message;
    json_t *nodes = nl_json_members(r->members, r->n_members, r->leader_id);
    nl_http_reply_json(request, 200, r->header, json_pack("{s:o}", "nodes", nodes));
}

void nl_http_nodes_list(struct nl_http_request *request, void *user) {
    Nodelink__V1__GetStatusRequest m = NODELINK__V1__GET_STATUS_REQUEST__INIT;
    m.brief = true;
    nl_http_query_call(request, user, "GetStatus", &m.base, NULL, render_node_list);
}

// ---- health ----------------------------------------------------------------

static void render_cluster_health(struct nl_http_request *request, const struct nl_overview *o) {
    const Nodelink__V1__FleetStatus *fleet = o->view->fleet;
    json_t *object = nl_overview_json(o), *warnings = json_array();
    for (size_t i = 0; i < o->n_notes; i++) {
        if (i < o->fleet_notes_begin || i >= o->fleet_notes_end) {
            json_array_append_new(warnings, json_string(o->notes[i]));
        }
    }
    json_object_set_new(object, "warnings", warnings);
    json_object_set_new(object, "held", json_integer(fleet != NULL ? (json_int_t)fleet->held : 0));
    char *text = object != NULL ? json_dumps(object, JSON_COMPACT) : NULL;
    if (text != NULL) {
        nl_http_reply(request, 200, "application/json", text, strlen(text));
    } else {
        nl_http_no_memory(request);
    }
    free(text);
    json_decref(object);
}

static void on_survey_done(void *user, struct nl_server *server, const struct nl_overview *o);

static void start_survey(struct nl_http_request *request, struct nl_server *server,
                         const ProtobufCMessage *own, bool is_last_try) {
    nl_http_request_ref(request);
    if (nl_node_survey(server, (const void *)own, nl_http_token(request),
                       nl_http_request_peer(request), is_last_try, on_survey_done,
                       request) != NL_OK) {
        nl_http_no_memory(request);
        nl_http_request_unref(request);
    }
}

static void collect_health_again(struct nl_http_request *request, struct nl_server *server,
                                 const ProtobufCMessage *own) {
    start_survey(request, server, own, true);
}

static void on_survey_done(void *user, struct nl_server *server, const struct nl_overview *o) {
    struct nl_http_request *request = user;
    if (o != NULL) {
        render_cluster_health(request, o);
    } else {
        Nodelink__V1__GetStatusRequest m = NODELINK__V1__GET_STATUS_REQUEST__INIT;
        nl_http_call_then(request, server, "GetStatus", &m.base, collect_health_again);
    }
    nl_http_request_unref(request);
}

static void collect_cluster_health(struct nl_http_request *request, struct nl_server *server,
                                   const ProtobufCMessage *own) {
    start_survey(request, server, own, false);
}

void nl_http_status(struct nl_http_request *request, void *user) {
    Nodelink__V1__GetStatusRequest m = NODELINK__V1__GET_STATUS_REQUEST__INIT;
    if (nl_http_query(request, NULL)) {
        nl_http_call_then(request, user, "GetStatus", &m.base, collect_cluster_health);
    }
}

// ---- changes ---------------------------------------------------------------

static void render_node_change(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__ChangeNodeReply *r = (const void *)message;
    nl_http_reply_json(request, 200, r->header,
                       json_pack("{s:I, s:b, s:s}", "id", (json_int_t)r->id, "even", (int)r->even,
                                 "incarnation", r->incarnation));
}

static void call_change_node(struct nl_http_request *request, struct nl_server *server,
                             Nodelink__V1__ChangeNodeRequest *m) {
    const struct nl_query params[] = {NL_QUERY("dry-run", &m->dry_run), {0}};
    nl_http_query_call(request, server, "ChangeNode", &m->base, params, render_node_change);
}

// Parses the request body into `m`. The strings in `m` belong to *ret_body, which the caller must
// release even after an error.
static bool parse_node_body(struct nl_http_request *request, bool adds,
                            Nodelink__V1__ChangeNodeRequest *m, json_t **ret_body) {
    json_error_t error;
    *ret_body = nl_http_take_fields(request);
    if (*ret_body == NULL) {
        return false;
    }
    int rv = adds ? json_unpack_ex(*ret_body, &error, JSON_STRICT, "{s:s, s:s, s:s, s?s}", "name",
                                   &m->node, "raft_address", &m->raft_address, "grpc_address",
                                   &m->grpc_address, "replaces", &m->replaces)
                  : json_unpack_ex(*ret_body, &error, JSON_STRICT, "{s?s, s?s}", "raft_address",
                                   &m->raft_address, "grpc_address", &m->grpc_address);
    if (rv != 0) {
        nl_http_refuse(request, "the body: %s", error.text);
    }
    return rv == 0;
}

void nl_http_nodes_add(struct nl_http_request *request, void *user) {
    Nodelink__V1__ChangeNodeRequest m = NODELINK__V1__CHANGE_NODE_REQUEST__INIT;
    json_t *body = NULL;
    m.verb = NODELINK__V1__CHANGE_NODE_REQUEST__VERB__ADD;
    if (parse_node_body(request, true, &m, &body)) {
        call_change_node(request, user, &m);
    }
    json_decref(body);
}

void nl_http_nodes_move(struct nl_http_request *request, void *user) {
    Nodelink__V1__ChangeNodeRequest m = NODELINK__V1__CHANGE_NODE_REQUEST__INIT;
    json_t *body = NULL;
    m.verb = NODELINK__V1__CHANGE_NODE_REQUEST__VERB__MOVE;
    m.node = nl_message_text(nl_http_request_param(request, 0));
    if (parse_node_body(request, false, &m, &body)) {
        call_change_node(request, user, &m);
    }
    json_decref(body);
}

static void change_node_in_path(struct nl_http_request *request, void *user,
                                Nodelink__V1__ChangeNodeRequest__Verb verb) {
    Nodelink__V1__ChangeNodeRequest m = NODELINK__V1__CHANGE_NODE_REQUEST__INIT;
    m.verb = verb;
    m.node = nl_message_text(nl_http_request_param(request, 0));
    call_change_node(request, user, &m);
}

void nl_http_nodes_remove(struct nl_http_request *request, void *user) {
    change_node_in_path(request, user, NODELINK__V1__CHANGE_NODE_REQUEST__VERB__REMOVE);
}

void nl_http_nodes_lead(struct nl_http_request *request, void *user) {
    change_node_in_path(request, user, NODELINK__V1__CHANGE_NODE_REQUEST__VERB__LEAD);
}

// ---- work on hold after a restore or recovery ------------------------------

static json_t *render_held_work(const void *record, const void *reply) {
    const Nodelink__V1__HeldWork *work = record;
    (void)reply;
    return json_pack("{s:s, s:s, s:s, s:s}", "kind", work->kind, "id", work->id, "agents",
                     work->agents, "cmd", work->cmd);
}

static json_t *render_untracked_task(const void *record, const void *reply) {
    const Nodelink__V1__UntrackedTask *task = record;
    (void)reply;
    return json_pack("{s:s, s:s}", "id", task->id, "agent", task->agent_id);
}

static json_t *render_counts(const void *message) {
    const Nodelink__V1__HoldReply *reply = message;
    return json_pack("{s:I, s:I}", "count", (json_int_t)reply->count, "untracked_omitted",
                     (json_int_t)reply->untracked_omitted);
}

void nl_http_hold_list(struct nl_http_request *request, void *user) {
    static const struct nl_http_list list = {
        .method = "ListHold",
        .arrays = {{"held", "held", render_held_work},
                   {"untracked", "untracked", render_untracked_task}},
        .summary = render_counts};
    Nodelink__V1__ListHoldRequest m = NODELINK__V1__LIST_HOLD_REQUEST__INIT;
    nl_http_list(request, user, &list, &m.base, NULL);
}

static void render_release_result(struct nl_http_request *request,
                                  const ProtobufCMessage *message) {
    const Nodelink__V1__HoldReply *reply = (const void *)message;
    nl_http_reply_json(request, 200, reply->header,
                       json_pack("{s:I}", "released", (json_int_t)reply->count));
}

void nl_http_hold_release(struct nl_http_request *request, void *user) {
    Nodelink__V1__ReleaseHoldRequest m = NODELINK__V1__RELEASE_HOLD_REQUEST__INIT;
    nl_http_query_call(request, user, "ReleaseHold", &m.base, NULL, render_release_result);
}
