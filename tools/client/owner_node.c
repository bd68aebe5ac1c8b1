#include "tools/client/owner_node.h"

#include "common/base/err.h"

enum { ASK_MS = 2000 };

static void start_read_call(struct nl_owner_search *s, const char *method,
                            const ProtobufCMessage *request, nl_client_cb done) {
    struct nl_client_call call = {
        .method = method, .request = request, .repeat = NL_CLIENT_READ, .timeout_ms = ASK_MS};
    s->running = nl_client_start(s->client, &call, done, s) == NL_OK;
}

static void on_status(void *user, const struct nl_client_error *error, ProtobufCMessage *message) {
    struct nl_owner_search *s = user;
    const Nodelink__V1__GetStatusReply *status = (const void *)message;
    s->running = false;
    bool is_direct = error == NULL && !nl_client_may_be_balanced(s->client);
    for (size_t i = 0; is_direct && i < status->n_members; i++) {
        if (status->members[i]->id == s->owner) {
            nl_client_prefer(s->client, status->members[i]->grpc_address);
        }
    }
    nl_rpc_message_free(message);
    if (error == NULL && s->on_found != NULL) {
        s->on_found(s->user);
    }
}

static void on_agent(void *user, const struct nl_client_error *error, ProtobufCMessage *message) {
    static const Nodelink__V1__GetStatusRequest request = NL_BRIEF_STATUS_REQUEST;
    struct nl_owner_search *s = user;
    const Nodelink__V1__GetAgentReply *reply = (const void *)message;
    s->running = false;
    s->owner = error == NULL && reply->agent != NULL ? reply->agent->node_id : 0;
    nl_rpc_message_free(message);
    if (s->owner != 0) {
        start_read_call(s, "GetStatus", &request.base, on_status);
    }
}

void nl_owner_search_start(struct nl_owner_search *s, const char *agent) {
    nodelink__v1__get_agent_request__init(&s->request);
    nodelink__v1__read_options__init(&s->read);
    // A stale answer is acceptable: at worst, the data is forwarded through a second node.
    s->read.stale = true;
    s->request.agent_id = (char *)(uintptr_t)agent;
    s->request.read = &s->read;
    // Behind a load balancer, the owner's own address is probably unreachable.
    if (nl_client_target(s->client)->n_addresses > 1 && !nl_client_may_be_balanced(s->client)) {
        start_read_call(s, "GetAgent", &s->request.base, on_agent);
    }
}

void nl_run_connect_to_owner(struct nl_client *client, const char *agent) {
    struct nl_owner_search s = {.client = client};
    nl_owner_search_start(&s, agent);
    while (s.running) {
        uv_run(nl_client_loop(client), UV_RUN_ONCE);
    }
}
