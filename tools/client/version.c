#include "tools/client/version.h"

#include <string.h>

#include "common/base/text.h"
#include "common/proto/feature_version.h"
#include "common/proto/messages.h"
#include "common/proto/outdated.h"

// Every release runs a plain command as asked, so the most common write needs no extra round trip.
static bool submits_plain_command(const struct nl_client_call *call) {
    if (call->request->descriptor != &nodelink__v1__submit_task_request__descriptor) {
        return false;
    }
    const Nodelink__V1__SubmitTaskRequest *request = (const void *)call->request;
    return !request->strict && request->spec != nullptr &&
           !nl_message_has(&request->spec->base, "job") &&
           nl_task_kind_of_spec(request->spec) == NL_TASK_KIND_PLAIN;
}

bool nl_version_is_irrelevant(const struct nl_client_call *call) {
    bool is_control =
        call->service == nullptr || call->service == &nodelink__v1__control_service__descriptor;
    return call->any_version || !is_control || strcmp(call->method, "GetStatus") == 0 ||
           strcmp(call->method, "GetMetrics") == 0 || submits_plain_command(call);
}

// A node that fills in ReplyHeader.rules refuses requests itself while another node is too old.
bool nl_version_is_proven(const ProtobufCMessage *reply) {
    Nodelink__V1__ReplyHeader **header = nl_message_field(reply, "header");
    if (header != nullptr && *header != nullptr && (*header)->rules >= NL_FEATURE_VERSION_OLDEST) {
        return true;
    }
    return reply->descriptor == &nodelink__v1__who_am_ireply__descriptor &&
           ((const Nodelink__V1__WhoAmIReply *)reply)->feature_version >= NL_FEATURE_VERSION_OLDEST;
}

bool nl_version_accepts(const Nodelink__V1__GetStatusReply *status, uint32_t feature_version,
                        const char *address, struct nl_client_error *ret_error) {
    bool is_old = status->rules < NL_FEATURE_VERSION_OLDEST;
    // A load balancer could pass the next call to the old node. Without a quorum, the number may be
    // outdated, and it is 1 until every node of a new cluster has started.
    bool has_old_peer = status->quorum && feature_version > 1;
    if (!is_old && !has_old_peer) {
        return true;
    }
    *ret_error = (struct nl_client_error){.code = NL_RPC_FAILED_PRECONDITION,
                                          .next =
                                              "upgrade the nodes (see docs/guides/upgrades.md), "
                                              "or use the client of their version"};
    nl_text_format(ret_error->address, sizeof ret_error->address, "%s", address);
    nl_text_format(ret_error->text, sizeof ret_error->text,
                   "node %s (%s) %s %s, but " NL_NODES_TOO_OLD "; nothing was done", status->name,
                   address, is_old ? "runs version" : "reports that another node is",
                   is_old ? status->version : "older");
    return false;
}
