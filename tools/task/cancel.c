#include "tools/task/cancel.h"
#include "common/proto/messages.h"

struct nl_client_call nl_cancel_call(Nodelink__V1__CancelTaskRequest *request, const char *task_id,
                                     const char *reason) {
    nodelink__v1__cancel_task_request__init(request);
    request->task_id = nl_message_text(task_id);
    request->reason = nl_message_text(reason);
    return (struct nl_client_call){
        .method = "CancelTask", .request = &request->base, .repeat = NL_CLIENT_IDEMPOTENT};
}

ProtobufCMessage *nl_cancel_untracked(struct nl_client *client, const struct nl_client_call *call,
                                      const struct nl_client_error *error) {
    Nodelink__V1__GetStatusRequest request = NL_BRIEF_STATUS_REQUEST;
    const struct nl_client_call get_status = {.method = "GetStatus",
                                              .request = &request.base,
                                              .repeat = NL_CLIENT_READ,
                                              .timeout_ms = call->timeout_ms};
    struct nl_client_error ignored;
    ProtobufCMessage *message = NULL, *reply = NULL;
    // A node reports this only with leave-orphans, or after a restore, recovery or revert.
    if (error->reason != NL_RPC_REASON_MAYBE_UNTRACKED ||
        !nl_client_wait(client, &get_status, &message, &ignored)) {
        return NULL;
    }
    const Nodelink__V1__GetStatusReply *status = (const void *)message;
    for (size_t i = 0; reply == NULL && i < status->n_members; i++) {
        struct nl_client_call direct = *call;
        direct.only = status->members[i]->grpc_address;
        if (status->members[i]->up && !nl_client_wait(client, &direct, &reply, &ignored)) {
            reply = NULL;
        }
    }
    nl_rpc_message_free(message);
    return reply;
}
