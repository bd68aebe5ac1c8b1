// Agents over HTTP: list, show, pause, resume and label, and join tokens.
#include <stdlib.h>
#include <string.h>

#include "common/base/text.h"
#include "common/health/refused.h"
#include "common/json/view.h"
#include "common/proto/messages.h"
#include "common/proto/names.h"
#include "common/term/columns.h"
#include "server/control/control.h"
#include "server/http/api.h"
#include "server/http/list.h"

enum { STATES_MAX = 16 };

static json_t *render_record(const void *agent, const void *reply) {
    (void)reply;
    return nl_json_agent(agent);
}

static void render_agent_list(struct nl_http_request *request, struct nl_server *server,
                              const ProtobufCMessage *message) {
    static const struct nl_http_list LIST = {.arrays = {{"agents", "agents", render_record}}};
    const Nodelink__V1__ListAgentsReply *reply = (const void *)message;
    json_t *object = json_pack("{s:s}", "next_page", reply->next_page_token);
    if (reply->n_refused_agents > 0) {
        json_object_set_new(object, "refused_agents",
                            nl_refused_json(reply->refused_agents, reply->n_refused_agents));
        json_object_set_new(object, "warnings",
                            nl_refused_notes(reply->refused_agents, reply->n_refused_agents));
    }
    if (nl_http_request_query(request, "count") != NULL) {
        json_object_set_new(object, "total", json_integer((json_int_t)reply->total));
    }
    nl_http_list_reply(request, server, &LIST, message, object);
}

static bool parse_state_filter(struct nl_http_request *request,
                               Nodelink__V1__AgentConnection *states, size_t *ret_n) {
    const char *value;
    for (size_t at = 0; (value = nl_http_query_next(request, "state", &at)) != NULL;) {
        int state = nl_number_of(nl_connection_names, value);
        if (state == 0 || *ret_n == STATES_MAX) {
            nl_http_refuse(request,
                           "state: unknown state '%.64s', or more than %d states are given", value,
                           STATES_MAX);
            return false;
        }
        states[(*ret_n)++] = (Nodelink__V1__AgentConnection)state;
    }
    return true;
}

void nl_http_agents_list(struct nl_http_request *request, void *user) {
    struct nl_labels labels = {0};
    Nodelink__V1__AgentConnection states[STATES_MAX];
    Nodelink__V1__ReadOptions read = NODELINK__V1__READ_OPTIONS__INIT;
    Nodelink__V1__ListAgentsRequest m = NODELINK__V1__LIST_AGENTS_REQUEST__INIT;
    const struct nl_query params[] = {NL_QUERY("selection", &m.selection),
                                      NL_QUERY("search", &m.search),
                                      NL_QUERY_MANY("state"),
                                      NL_QUERY_MANY("label"),
                                      NL_QUERY("limit", &m.limit),
                                      NL_QUERY("page", &m.page_token),
                                      NL_QUERY("count", &m.count),
                                      NL_QUERY("natural_order", &m.natural_order),
                                      NL_QUERY_READ(&read),
                                      {0}};
    m.read = &read;
    m.states = states;
    if (nl_http_query(request, params) && parse_state_filter(request, states, &m.n_states) &&
        nl_http_query_labels(request, &labels)) {
        m.n_labels = labels.count;
        m.labels = labels.pointers;
        nl_http_call_then(request, user, "ListAgents", &m.base, render_agent_list);
    }
    nl_labels_close(&labels);
}

static void render_agent(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__GetAgentReply *reply = (const void *)message;
    json_t *object = nl_json_agent(reply->agent);
    // An agent's "node" field names the node that it is connected to. Nest the agent so that this
    // field does not clash with the reply's own "node".
    json_t *wrapped = json_pack("{s:o}", "agent", object);
    nl_http_reply_json(request, 200, reply->header, wrapped);
}

void nl_http_agents_show(struct nl_http_request *request, void *user) {
    Nodelink__V1__GetAgentRequest m = NODELINK__V1__GET_AGENT_REQUEST__INIT;
    m.agent_id = nl_message_text(nl_http_request_param(request, 0));
    nl_http_read(request, user, "GetAgent", &m.base, NULL, render_agent);
}

static void render_pause_result(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__PauseAgentReply *reply = (const void *)message;
    nl_http_reply_json(
        request, 200, reply->header,
        json_pack("{s:s, s:b, s:I}", "id", nl_http_request_param(request, 0), "changed",
                  (int)reply->changed, "tasks_running", (json_int_t)reply->tasks_running));
}

// An empty reason resumes the agent.
static void set_pause(struct nl_http_request *request, struct nl_server *server,
                      const char *reason) {
    Nodelink__V1__PauseAgentRequest m = NODELINK__V1__PAUSE_AGENT_REQUEST__INIT;
    m.agent_id = nl_message_text(nl_http_request_param(request, 0));
    m.reason = nl_message_text(reason);
    nl_http_call(request, server, "PauseAgent", &m.base, render_pause_result);
}

void nl_http_agents_pause(struct nl_http_request *request, void *user) {
    const char *reason = "";
    const struct nl_query params[] = {NL_QUERY("reason", &reason), {0}};
    if (nl_http_query(request, params)) {
        set_pause(request, user, reason[0] != '\0' ? reason : "maintenance");
    }
}

void nl_http_agents_resume(struct nl_http_request *request, void *user) {
    if (nl_http_query(request, NULL)) {
        set_pause(request, user, "");
    }
}

static void render_labelled(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__LabelAgentReply *reply = (const void *)message;
    nl_http_reply_json(request, 200, reply->header,
                       json_pack("{s:s}", "id", nl_http_request_param(request, 0)));
}

void nl_http_agents_label(struct nl_http_request *request, void *user) {
    static const char *const KEYS[] = {"labels", "remove", NULL};
    static const struct nl_http_body_call CALL = {"LabelAgent",
                                                  &nodelink__v1__label_agent_request__descriptor,
                                                  KEYS, "agent_id", render_labelled};
    nl_http_call_with_body(request, user, &CALL);
}

// Returns the command for a new host, which the caller frees, or NULL if memory runs out.
static char *format_join_command(const Nodelink__V1__CreateJoinTokenReply *reply) {
    char nodes[NL_CONTROL_MEMBERS_MAX * 300] = "";
    for (size_t i = 0; i < reply->n_servers; i++) {
        nl_text_append(nodes, sizeof nodes, i > 0 ? "," : "");
        nl_text_append(nodes, sizeof nodes, reply->servers[i]);
    }
    char *const words[] = {(char *)"nodelink-agent", (char *)"join", nodes, (char *)"--token",
                           reply->token};
    return nl_text_shell_join(words, sizeof words / sizeof *words);
}

static void render_join_token(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__CreateJoinTokenReply *reply = (const void *)message;
    char *command = format_join_command(reply);
    nl_http_reply_json(request, 200, reply->header,
                       json_pack("{s:s, s:s, s:I, s:s}", "id", reply->id, "token", reply->token,
                                 "expires_ms", (json_int_t)reply->expires_ms, "command", command));
    free(command);
}

void nl_http_join_tokens_create(struct nl_http_request *request, void *user) {
    static const char *const KEYS[] = {"labels", "uses", "valid_ms", "ephemeral_ms", NULL};
    static const struct nl_http_body_call CALL = {
        "CreateJoinToken", &nodelink__v1__create_join_token_request__descriptor, KEYS, NULL,
        render_join_token};
    nl_http_call_with_body(request, user, &CALL);
}
