#include "server/control/join_service.h"

#include <inttypes.h>
#include <nodelink/v1/join.pb-c.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/expired.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/log.h"
#include "common/base/text.h"
#include "common/proto/names.h"
#include "common/tls/csr.h"
#include "server/agents/machines.h"
#include "server/auth/auth.h"
#include "server/auth/issuer.h"
#include "server/control/control.h"

// ---- certificates --------------------------------------------------------------

// Validates the certificate request before anything is changed. On failure, fails the call, ends
// the operation and returns false.
static bool validate_csr(struct nl_control_op *op, const ProtobufCBinaryData *csr) {
    const struct nl_tls_request request = {csr->data, csr->len};
    char text[200];
    if (nl_tls_request_ok(&request, text, sizeof text)) {
        return true;
    }
    nl_control_op_fail(op, NL_RPC_INVALID_ARGUMENT, "the certificate request %s", text);
    return false;
}

// Returns the PEM certificate (owned), or NULL after ending the call. Agents try the next node
// after UNAVAILABLE, because it may be able to sign.
static char *sign_agent_cert(const struct nl_control_op *op, const ProtobufCBinaryData *csr,
                             const char *agent_id) {
    const struct nl_server *server = op->control->server;
    const struct nl_tls_request request = {csr->data, csr->len};
    char text[400], *certificate = NULL;
    // Use the cluster's time, because the other nodes validate the certificate by their clocks.
    uint64_t now_s = nl_cluster_wall_ms(server->cluster) / 1000;
    if (nl_issuer_sign(server->issuer, &request, agent_id, now_s, &certificate, text,
                       sizeof text) != NL_OK) {
        nl_log(NL_LOG_ERROR, "control", "no certificate signed", "agent", agent_id, "why", text,
               NULL);
        nl_control_fail(op->call, NL_RPC_UNAVAILABLE,
                        "node %s can't sign a certificate for agent %s: %s",
                        server->settings->node_name, agent_id, text);
        return NULL;
    }
    nl_log(NL_LOG_INFO, "control", "certificate signed", "agent", agent_id, "peer",
           nl_rpc_call_peer(op->call), NULL);
    return certificate;
}

// ---- join --------------------------------------------------------------------

static void fail_join(struct nl_control_op *op, struct nl_outcome outcome) {
    const Nodelink__V1__JoinRequest *request = (const void *)op->request;
    switch (outcome.code) {
        case NL_OUTCOME_BAD_TOKEN:
            nl_auth_agent_failed(op->control->server->auth, op->call, request->name,
                                 "wrong join token");
            nl_control_fail(op->call, NL_RPC_UNAUTHENTICATED,
                            "the join token is not known: it was revoked, has expired, or belongs "
                            "to another cluster. Create a new one: nodelink agent join-token");
            return;
        case NL_OUTCOME_TOO_LATE:
            nl_control_fail(
                op->call, NL_RPC_UNAUTHENTICATED,
                "the join token has expired. Create a new one: nodelink agent join-token");
            return;
        case NL_OUTCOME_NOTHING:
            nl_control_fail(
                op->call, NL_RPC_UNAUTHENTICATED,
                "the join token was used for %" PRIu64
                " hosts, which is its limit. Create a new one: nodelink agent join-token --uses N",
                outcome.value);
            return;
        case NL_OUTCOME_CONFLICT:
            nl_control_fail(op->call, NL_RPC_ALREADY_EXISTS,
                            "agent %s already exists. Choose another name. To replace its host, "
                            "save a token from `nodelink agent token create %s` as agent.token in "
                            "the configuration directory, and join again. To free the name, which "
                            "deletes its assigned labels, run: nodelink agent delete %s",
                            request->name, request->name, request->name);
            return;
        case NL_OUTCOME_DENIED:
            nl_control_fail(op->call, NL_RPC_PERMISSION_DENIED,
                            "the token of agent %s was revoked after this join token was created. "
                            "To readmit the host, give it a new token: nodelink agent token "
                            "create %s",
                            request->previous, request->previous);
            return;
        case NL_OUTCOME_LIMIT:
            nl_control_fail(op->call, NL_RPC_RESOURCE_EXHAUSTED,
                            "failed: the cluster has reached its limit of 100000 agents; delete "
                            "unused ones with nodelink agent delete");
            return;
        default:
            nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT, "the host can't join: %s",
                            nl_outcome_name(outcome.code));
    }
}

// Whether a certificate was requested and this node can sign it.
static bool wants_certificate(const struct nl_control_op *op) {
    const Nodelink__V1__JoinRequest *request = (const void *)op->request;
    return request->csr.len > 0 && nl_issuer_signs(op->control->server->issuer);
}

static void on_join_written(struct nl_control_op *op, struct nl_outcome outcome,
                            Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__JoinRequest *request = (const void *)op->request;
    const struct nl_server *server = op->control->server;
    char id[NL_STATE_ID_MAX + 1], *certificate = NULL;
    (void)header;
    if (outcome.code != NL_OUTCOME_OK && outcome.code != NL_OUTCOME_EXISTED) {
        fail_join(op, outcome);
        return;
    }
    snprintf(id, sizeof id, outcome.value > 1 ? "%s-%" PRIu64 : "%s", request->name, outcome.value);
    nl_log(NL_LOG_INFO, "control", "host joined", "agent", id, "token", request->token_id, "peer",
           nl_rpc_call_peer(op->call), NULL);
    if (wants_certificate(op) && (certificate = sign_agent_cert(op, &request->csr, id)) == NULL) {
        return;
    }
    Nodelink__V1__JoinReply reply = NODELINK__V1__JOIN_REPLY__INIT;
    reply.agent_id = id;
    reply.n_servers = server->addresses.count;
    reply.servers = server->addresses.list;
    reply.cluster = server->settings->cluster_name;
    if (certificate != NULL) {
        reply.certificate = certificate;
    }
    const struct nl_agent *namesake =
        nl_state_agent(nl_cluster_state(server->cluster), request->name);
    reply.namesake_offline = outcome.value > 1 && namesake != NULL &&
                             namesake->connection != NL_AGENT_CONNECTED &&
                             namesake->connection != NL_AGENT_DELETED;
    nl_rpc_call_reply(op->call, &reply.base);
    free(certificate);
}

static bool knows_join_token(const struct nl_control_op *op) {
    const Nodelink__V1__JoinRequest *request = (const void *)op->request;
    const struct nl_state *state = nl_control_state(op);
    const struct nl_join_token *token = nl_state_join_token_next(state, NULL);
    uint8_t hash[NL_SHA256_LEN];
    while (token != NULL && strcmp(token->id, request->token_id) != 0) {
        token = nl_state_join_token_next(state, token->id);
    }
    nl_sha256_of(request->secret, strlen(request->secret), hash);
    return token != NULL && nl_equal_const_time(token->secret_sha256, hash, sizeof hash);
}

static void propose_join(struct nl_control_op *op) {
    const Nodelink__V1__JoinRequest *request = (const void *)op->request;
    uint8_t hash[NL_SHA256_LEN];
    nl_sha256_of(request->secret, strlen(request->secret), hash);
    if (wants_certificate(op) && !validate_csr(op, &request->csr)) {
        return;
    }
    op->what = "the host";
    op->write_done = on_join_written;
    Nodelink__V1__AgentJoin m = NODELINK__V1__AGENT_JOIN__INIT;
    m.token_id = request->token_id;
    m.secret_sha256 = (ProtobufCBinaryData){sizeof hash, hash};
    m.agent_id = request->name;
    m.exact = request->exact;
    if (nl_text_id_ok(request->previous)) {
        m.previous = request->previous;
    }
    m.token_sha256 = request->token_sha256;
    Nodelink__V1__Command command = nl_control_command(&m.base);
    nl_control_write(op, &command);
}

static void join_despite_lockout(struct nl_control_op *op) {
    if (knows_join_token(op)) {
        propose_join(op);
    } else {
        nl_control_op_fail(op, NL_RPC_UNAUTHENTICATED, NL_AUTH_LOCKED_OUT);
    }
}

static void handle_join(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    const Nodelink__V1__JoinRequest *request = (const void *)message;
    struct nl_server *server = user;
    struct nl_control_op *op = nl_control_op_new(server, call, message);
    if (op == NULL || !nl_control_id_ok(op, "name", request->name)) {
        return;
    }
    // The host's own refused agent may have caused the lockout, which must not prevent the repair.
    if (server->cluster == NULL || !nl_auth_agent_allowed(server->auth, call, request->name)) {
        nl_control_catch_up(op, join_despite_lockout);
    } else {
        propose_join(op);
    }
}

// ---- requests of agents --------------------------------------------------------

// Creates an operation with the agent's id in op->text. Checks only the form of the credential.
// Returns NULL after ending the call.
static struct nl_control_op *new_agent_operation(struct nl_rpc_call *call, struct nl_server *server,
                                                 ProtobufCMessage *message) {
    const char *id = nl_rpc_call_metadata(call, NL_METADATA_AGENT_ID);
    const char *token = nl_rpc_call_metadata(call, NL_METADATA_AGENT_TOKEN);
    if (id == NULL || token == NULL || !nl_text_id_ok(id)) {
        nl_control_fail(call, NL_RPC_UNAUTHENTICATED, "agent-id and agent-token are needed");
        nl_rpc_message_free(message);
        return NULL;
    }
    struct nl_control_op *op = nl_control_op_new(server, call, message);
    if (op == NULL) {
        return NULL;
    }
    nl_control_op_name(op, "%s", id);
    if (op->text == NULL) {
        nl_control_op_fail(op, NL_RPC_RESOURCE_EXHAUSTED, "failed: this node is out of memory");
        return NULL;
    }
    return op;
}

// ---- leave -------------------------------------------------------------------

// Returns whether the caller has the token of an ephemeral agent whose name another host has now.
static bool was_replaced(const struct nl_control_op *op) {
    const char *token = nl_rpc_call_metadata(op->call, NL_METADATA_AGENT_TOKEN);
    uint8_t hash[NL_SHA256_LEN];
    nl_sha256_of(token, strlen(token), hash);
    return nl_state_had_token(nl_control_state(op), op->text, hash);
}

static void fail_leave(const struct nl_control_op *op) {
    const struct nl_agent *agent = nl_state_agent(nl_control_state(op), op->text);
    if (agent != NULL && agent->tokens > 0) {
        nl_control_fail(op->call, NL_RPC_UNAUTHENTICATED,
                        "its token is no longer valid, and another host may have this name now. "
                        "To clean up only this host, add --force");
        return;
    }
    nl_control_fail(op->call, NL_RPC_UNAUTHENTICATED,
                    "its token is no longer valid. To clean up only this host, add --force. "
                    "Otherwise delete the agent from another machine, then try again: nodelink "
                    "agent delete %s",
                    op->text);
}

static void on_leave_written(struct nl_control_op *op, struct nl_outcome outcome,
                             Nodelink__V1__ReplyHeader *header) {
    (void)header;
    if (outcome.code == NL_OUTCOME_BAD_TOKEN && !was_replaced(op)) {
        nl_auth_agent_failed(op->control->server->auth, op->call, op->text, "wrong token");
        fail_leave(op);
        return;
    }
    // An unknown agent is a success: either this is a retry, or someone else deleted the agent. The
    // same applies to a replaced agent, whose successor stays in the cluster.
    if (outcome.code == NL_OUTCOME_NO_AGENT || outcome.code == NL_OUTCOME_BAD_TOKEN ||
        nl_control_deleted(op, op->text, outcome)) {
        Nodelink__V1__LeaveReply reply = NODELINK__V1__LEAVE_REPLY__INIT;
        reply.kept = outcome.code == NL_OUTCOME_BAD_TOKEN;
        nl_rpc_call_reply(op->call, &reply.base);
    }
}

// The token is checked again when the log entry is applied.
static void write_leave(struct nl_control_op *read, Nodelink__V1__ReplyHeader *header) {
    const struct nl_server *server = read->control->server;
    const char *token = nl_rpc_call_metadata(read->call, NL_METADATA_AGENT_TOKEN);
    uint8_t hash[NL_SHA256_LEN];
    (void)header;
    nl_sha256_of(token, strlen(token), hash);
    if (nl_auth_agent_token_ok(nl_cluster_state(server->cluster), read->text, hash) &&
        !nl_machines_allow_call(server, read->call, read->text, NL_MACHINE_LEAVE, false)) {
        return;
    }
    struct nl_control_op *op = nl_control_op_again(read);
    if (op == NULL) {
        return;
    }
    op->what = op->text = read->text;
    read->text = NULL;
    op->write_done = on_leave_written;
    Nodelink__V1__AgentDelete m = NODELINK__V1__AGENT_DELETE__INIT;
    m.agent_id = op->text;
    m.connected = true;
    m.token_sha256 = (ProtobufCBinaryData){sizeof hash, hash};
    Nodelink__V1__Command command = nl_control_command(&m.base);
    nl_control_write(op, &command);
}

static void handle_leave(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    struct nl_control_op *op = new_agent_operation(call, user, message);
    if (op != NULL) {
        op->has_own_credential = true;
        nl_control_read(op, NULL, write_leave);
    }
}

// ---- renew -------------------------------------------------------------------

// Fails the call unless the token is valid.
static bool verify_agent_token(struct nl_control_op *op, enum nl_machine_call purpose,
                               bool departs) {
    const struct nl_server *server = op->control->server;
    const char *token = nl_rpc_call_metadata(op->call, NL_METADATA_AGENT_TOKEN);
    uint8_t hash[NL_SHA256_LEN];
    nl_sha256_of(token, strlen(token), hash);
    // An expired ephemeral agent counts, because it may need a new certificate before it can
    // return.
    if (!nl_auth_agent_known(server, op->text, hash)) {
        nl_auth_agent_failed(server->auth, op->call, op->text, "wrong token");
        nl_control_fail(op->call, NL_RPC_UNAUTHENTICATED,
                        "the cluster has no agent %s with this token", op->text);
        return false;
    }
    return nl_machines_allow_call(server, op->call, op->text, purpose, departs);
}

static void reply_check_agent(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__CheckAgentRequest *request = (const void *)op->request;
    Nodelink__V1__CheckAgentReply reply = NODELINK__V1__CHECK_AGENT_REPLY__INIT;
    (void)header;
    if (verify_agent_token(op, NL_MACHINE_CHECK, request->departs)) {
        nl_rpc_call_reply(op->call, &reply.base);
    }
}

static void handle_check_agent(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    struct nl_control_op *op = new_agent_operation(call, user, message);
    if (op != NULL) {
        op->has_own_credential = true;
        nl_control_read(op, NULL, reply_check_agent);
    }
}

static void reply_renewed_cert(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__RenewRequest *request = (const void *)op->request;
    (void)header;
    if (!verify_agent_token(op, NL_MACHINE_RENEW, false)) {
        return;
    }
    Nodelink__V1__RenewReply reply = NODELINK__V1__RENEW_REPLY__INIT;
    char *certificate = sign_agent_cert(op, &request->csr, op->text);
    if (certificate != NULL) {
        reply.certificate = certificate;
        nl_rpc_call_reply(op->call, &reply.base);
        free(certificate);
    }
}

static void handle_renew(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    const Nodelink__V1__RenewRequest *request = (const void *)message;
    const struct nl_server *server = user;
    struct nl_control_op *op = new_agent_operation(call, user, message);
    if (op == NULL) {
        return;
    }
    if (!nl_issuer_signs(server->issuer)) {
        nl_control_op_fail(op, NL_RPC_UNAVAILABLE,  // so that the agent tries another node
                           "node %s issues no certificates: it has no tls-issuer-cert-file",
                           server->settings->node_name);
    } else if (validate_csr(op, &request->csr)) {
        op->has_own_credential = true;
        nl_control_read(op, NULL, reply_renewed_cert);
    }
}

const struct nl_rpc_method nl_join_methods[] = {
    {"Join", NL_RPC_UNARY, handle_join, NULL},
    {"Leave", NL_RPC_UNARY, handle_leave, NULL},
    {"CheckAgent", NL_RPC_UNARY, handle_check_agent, NULL},
    {"Renew", NL_RPC_UNARY, handle_renew, NULL},
    {NULL, NL_RPC_UNARY, NULL, NULL},
};
