#include "tools/run/owner_node.h"

#include <nodelink/v1/control.pb-c.h>

enum { ASK_MS = 2000 };

// 0: not known.
static uint64_t find_owner(struct nl_client *client, const char *agent) {
    Nodelink__V1__GetAgentRequest request = NODELINK__V1__GET_AGENT_REQUEST__INIT;
    Nodelink__V1__ReadOptions read = NODELINK__V1__READ_OPTIONS__INIT;
    struct nl_client_error error;
    ProtobufCMessage *reply = NULL;
    read.stale = true;  // a wrong answer only makes the way longer
    request.agent_id = (char *)(uintptr_t)agent;
    request.read = &read;
    struct nl_client_call call = {.method = "GetAgent",
                                  .request = &request.base,
                                  .repeat = NL_CLIENT_READ,
                                  .timeout_ms = ASK_MS};
    if (!nl_client_wait(client, &call, &reply, &error)) {
        return 0;
    }
    const Nodelink__V1__Agent *found = ((const Nodelink__V1__GetAgentReply *)reply)->agent;
    uint64_t node = found != NULL ? found->node_id : 0;
    nl_rpc_message_free(reply);
    return node;
}

void nl_run_connect_to_owner(struct nl_client *client, const char *agent) {
    Nodelink__V1__GetStatusRequest request = NODELINK__V1__GET_STATUS_REQUEST__INIT;
    struct nl_client_error error;
    ProtobufCMessage *message = NULL;
    struct nl_client_call call = {.method = "GetStatus",
                                  .request = &request.base,
                                  .repeat = NL_CLIENT_READ,
                                  .timeout_ms = ASK_MS};
    uint64_t owner = nl_client_target(client)->n_addresses > 1 ? find_owner(client, agent) : 0;
    if (owner == 0 || !nl_client_wait(client, &call, &message, &error)) {
        return;
    }
    const Nodelink__V1__GetStatusReply *status = (const Nodelink__V1__GetStatusReply *)message;
    for (size_t i = 0; i < status->n_members; i++) {
        if (status->members[i]->id == owner) {
            nl_client_prefer(client, status->members[i]->grpc_address);
        }
    }
    nl_rpc_message_free(message);
}
