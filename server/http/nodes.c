// HTTP routes that list, add, move and remove nodes, report their health, and transfer leadership.
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/json/view.h"
#include "common/proto/messages.h"
#include "server/http/api.h"
#include "server/http/call.h"
#include "server/http/spec.h"
#include "server/node/survey.h"

static void render_node_list(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__GetStatusReply *r = (const void *)message;
    json_t *nodes = nl_json_members(r->members, r->n_members, r->leader_id);
    nl_http_reply_json(request, 200, r->header, json_pack("{s:o}", "nodes", nodes));
}

void nl_http_nodes_list(struct nl_http_request *request, void *user) {
    static const char *const known[] = {NULL};
    Nodelink__V1__GetStatusRequest m = NODELINK__V1__GET_STATUS_REQUEST__INIT;
    if (nl_http_query_known(request, known)) {
        nl_http_call(request, user, "GetStatus", &m.base, render_node_list);
    }
}

// ---- health ----------------------------------------------------------------

static void render_cluster_health(void *user, const struct nl_overview *o) {
    struct nl_http_request *request = user;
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
    nl_http_request_unref(request);
}

static void collect_cluster_health(struct nl_http_request *request, struct nl_server *server,
                                   const ProtobufCMessage *own) {
    nl_http_request_ref(request);
    if (nl_node_survey(server, (const void *)own, nl_http_token(request),
                       nl_http_request_peer(request), render_cluster_health, request) != NL_OK) {
        nl_http_no_memory(request);
        nl_http_request_unref(request);
    }
}

void nl_http_status(struct nl_http_request *request, void *user) {
    static const char *const known[] = {NULL};
    Nodelink__V1__GetStatusRequest m = NODELINK__V1__GET_STATUS_REQUEST__INIT;
    if (nl_http_query_known(request, known)) {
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
    static const char *const known[] = {"dry-run", NULL};
    bool dry_run = false;
    if (nl_http_query_known(request, known) && nl_http_query_bool(request, "dry-run", &dry_run)) {
        m->dry_run = dry_run;
        nl_http_call(request, server, "ChangeNode", &m->base, render_node_change);
    }
}

// Parses the request body into `m`. The strings in `m` belong to *ret_body, which the caller must
// release even after an error.
static bool parse_node_body(struct nl_http_request *request, bool adds,
                            Nodelink__V1__ChangeNodeRequest *m, json_t **ret_body) {
    json_error_t error;
    size_t len = 0;
    const char *text = nl_http_request_body(request, &len);
    char why[200];
    *ret_body = nl_http_body_parse(text, len, why, sizeof why);
    if (*ret_body == NULL) {
        nl_http_refuse(request, "%s", why);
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
