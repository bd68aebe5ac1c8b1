// ControlService as a client sees it: any metadata, any deadline, any request of any method,
// against a real state. Each call is answered exactly once with something that can be read; what
// is proposed can be applied; the state keeps its invariants.
//
// Input: requests, each a byte for the method, a byte for deadline and credentials, a length (u16)
// and the bytes. Bit 7 of the second byte: they are metadata instead; bit 6: a stream's request;
// bit 5: a member of the cluster is still of an earlier version; bit 4: any method, by somebody who
// may only look, so nothing is proposed. Bits 4 and 6 together: the bytes start with the name of a
// method of the control, login or join service and a NUL, and an administrator calls it.

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/crypto.h"
#include "server/auth/auth.h"
#include "server/control/control.h"
#include "tests/fuzz/node.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

// Metadata as it comes: not UTF-8, without an end to its length but the transport's.
static void credentials(struct nl_server *server, const uint8_t *data, size_t len) {
    char *text = malloc(len + 1);
    fuzz_require(text != NULL, "memory");
    memcpy(text, data, len);
    text[len] = '\0';
    struct nl_rpc_call call = {
        .keys = {"authorization"}, .values = {text}, .peer = text, .time_left_ms = 1000};
    bool unsure = false, ok = nl_auth_client(&call, server, &unsure);
    fuzz_require(ok == (call.ends == 0), "who is refused is told");
    fuzz_require(!ok || unsure || strstr(text, TOKEN) != NULL, "only the token opens");
    if (nl_auth_agent_allowed(server->auth, &call, text)) {
        nl_auth_agent_failed(server->auth, &call, text, "fuzz");
    }
    uint8_t hash[NL_SHA256_LEN] = {0};
    fuzz_require(!nl_auth_agent_token_ok(server->cluster->state, text, hash),
                 "no agent has this hash");
    free(text);
}

// Sends one request and half-closes the call. fuzz_streams.c covers streams that stay open.
static void call_once(struct node *node, struct fake_client *client, uint64_t time_left_ms,
                      const uint8_t *data, size_t len) {
    client->call.time_left_ms = time_left_ms;
    fuzz_require(nl_control_timeout_ms(&client->call) > 0, "a bounded time");
    fake_client_send(client, data, len);
    client->half_closed = true;
    node_settle(node);
    if (client->method->kind == NL_RPC_UNARY || client->call.closed) {
        fake_call_check(&client->call);
    } else {
        client->call.cancelled = true;
        node_settle(node);
    }
    fuzz_require(node->server->control->operations == 0, "an operation ends with its answer");
}

static void request(struct node *node, unsigned method, unsigned time, const uint8_t *data,
                    size_t len) {
    static const char *const methods[] = {
        "SubmitTask", "GetTask",          "ListTasks",        "CancelTask", "GetAgent",
        "ListAgents", "CreateAgentToken", "RevokeAgentToken", "GetStatus",  "ChangeNode"};
    static const uint64_t times[] = {UINT64_MAX, 0, 1, 100, 10000, 86400000, UINT64_MAX - 1, 7};
    method %= sizeof methods / sizeof methods[0];
    call_once(node, fake_client_new(methods[method], AS_ADMIN), times[time % 8], data, len);
}

static void request_of_viewer(struct node *node, unsigned method, const uint8_t *data, size_t len) {
    uint64_t before = node->server->cluster->sequence;
    method %= nodelink__v1__control_service__descriptor.n_methods;
    call_once(node, fake_client_new(nl_control_methods[method].name, AS_VIEWER), 1000, data, len);
    fuzz_require(node->server->cluster->sequence == before, "who may only look changes nothing");
}

static void request_by_name(struct node *node, const uint8_t *data, size_t len) {
    size_t skip = strnlen((const char *)data, len) + 1;
    struct fake_client *client = skip <= len ? fake_client_new((const char *)data, AS_ADMIN) : NULL;
    if (client != NULL) {
        call_once(node, client, 1000, data + skip, len - skip);
    }
}

// Whoever waits for the end of this task is told.
static void end_task(struct nl_cluster *cluster, const struct nl_task *task) {
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    Nodelink__V1__TaskExpire expire = NODELINK__V1__TASK_EXPIRE__INIT;
    expire.task_id = task->id;
    expire.version = task->version;
    expire.reason = (char *)"fuzz";
    command.body_case = NODELINK__V1__COMMAND__BODY_TASK_EXPIRE;
    command.task_expire = &expire;
    fake_cluster_apply(cluster, &command);
}

// The one request of a stream that was half-closed: an answer, and perhaps an end, then it ends.
static void check_stream(struct node *node, const struct nl_rpc_call *call, bool sent,
                         bool report_end, const char *task_id) {
    node_settle(node);
    fuzz_require(call->messages >= sent, "each request has its answer");
    if (call->ends == 0) {
        const struct nl_task *task = nl_state_task(node->server->cluster->state, task_id);
        fuzz_require(report_end && task != NULL, "a stream ends");
        fuzz_require(!nl_task_is_terminal(task->state), "an end is told");
        end_task(node->server->cluster, task);
        node_settle(node);
        fuzz_require(call->messages == 2, "an end is told once");
    }
    fuzz_require(call->ends == 1, "a stream ends");
    fuzz_require(call->messages == (unsigned)sent || report_end, "one answer");
}

// A stream of one request, which the client half-closes or breaks off before the answer.
static void stream(struct node *node, bool breaks, const uint8_t *data, size_t len) {
    char task_id[NL_STATE_ID_MAX + 1] = "";
    struct fake_client *client = fake_client_new("SubmitTasks", AS_ADMIN);
    const Nodelink__V1__SubmitTaskRequest *submit = fake_client_send(client, data, len);
    bool sent = submit != NULL, report_end = sent && submit->report_end;
    snprintf(task_id, sizeof task_id, "%s", sent ? submit->task_id : "");
    fake_network_deliver();
    if (!breaks) {
        client->half_closed = true;
        check_stream(node, &client->call, sent, report_end, task_id);
    }
    client->call.cancelled = true;
    node_settle(node);
    fuzz_require(client->call.refs == 0, "the stream is let go");
}

static void run(struct node *node, const uint8_t *data, size_t size) {
    for (unsigned n = 0; size >= 4 && n < 64; n++) {
        size_t len = (size_t)data[2] | (size_t)data[3] << 8;
        len = len < size - 4 ? len : size - 4;
        node->server->cluster->rules =
            (data[1] & 0x20) != 0 ? NL_STATE_RULES_UNSAID : NL_STATE_RULES;
        if ((data[1] & 0x80) != 0) {
            credentials(node->server, data + 4, len);
        } else if ((data[1] & 0x50) == 0x50) {
            request_by_name(node, data + 4, len);
        } else if ((data[1] & 0x10) != 0) {
            request_of_viewer(node, data[0], data + 4, len);
        } else if ((data[1] & 0x40) != 0) {
            stream(node, (data[1] & 1) != 0, data + 4, len);
        } else {
            request(node, data[0], data[1], data + 4, len);
        }
        data += 4 + len;
        size -= 4 + len;
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct node node;
    node_start(&node);
    run(&node, data, size);
    node_stop(&node);
    return 0;
}
