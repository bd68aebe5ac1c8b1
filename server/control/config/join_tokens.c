// ControlService: join tokens. Only the SHA-256 of a token's secret is written to the Raft log.
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/log.h"
#include "common/proto/labels.h"
#include "common/tls/join_token.h"
#include "server/auth/issuer.h"
#include "server/control/control.h"
#include "server/control/paging.h"

enum { USES_DEFAULT = 1, VALID_DEFAULT_MS = 3600000 };

char **nl_control_public_addresses(const struct nl_server *server, size_t *ret_n) {
    if (server->settings->public_tls_address != NULL) {
        *ret_n = 1;
        return (char **)(uintptr_t)&server->settings->public_tls_address;
    }
    *ret_n = server->addresses.count;
    return server->addresses.list;
}

static void on_join_token_created(struct nl_control_op *op, struct nl_outcome outcome,
                                  Nodelink__V1__ReplyHeader *header) {
    struct nl_join_token_parts parts;
    if (outcome.code == NL_OUTCOME_LIMIT) {
        nl_control_fail(op->call, NL_RPC_RESOURCE_EXHAUSTED,
                        "failed: the cluster has reached its limit of %u join tokens; revoke some",
                        NL_STATE_JOIN_TOKENS_MAX);
        return;
    }
    if (outcome.code != NL_OUTCOME_OK || nl_join_token_parse(op->text, &parts) != NL_OK) {
        nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT,
                        "the join token is not valid: it must allow 1 to 100000 uses and expire "
                        "within a year (%s)",
                        nl_outcome_name(outcome.code));
        return;
    }
    nl_log(NL_LOG_INFO, "control", "join token created", "id", parts.id, "peer",
           nl_rpc_call_peer(op->call), NULL);
    Nodelink__V1__CreateJoinTokenReply reply = NODELINK__V1__CREATE_JOIN_TOKEN_REPLY__INIT;
    reply.header = header;
    reply.id = parts.id;
    reply.token = op->text;
    reply.expires_ms = outcome.value;
    reply.servers = nl_control_public_addresses(op->control->server, &reply.n_servers);
    reply.ephemeral_ms = ((const Nodelink__V1__CreateJoinTokenRequest *)op->request)->ephemeral_ms;
    nl_rpc_call_reply(op->call, &reply.base);
}

bool nl_control_new_pinned_secret(struct nl_control_op *op, const char *kind, const char *holders,
                                  struct nl_join_token_parts *parts) {
    const struct nl_server *server = op->control->server;
    const char *cert_file = server->settings->tls_cert_file;
    nl_random_id(parts->id);
    nl_random_id(parts->secret);
    parts->tls = cert_file != NULL;
    int rv = parts->tls ? nl_issuer_root(server->issuer, parts->ca_sha256) : NL_OK;
    if (rv != NL_OK) {
        nl_control_op_fail(
            op, NL_RPC_FAILED_PRECONDITION,
            "failed: no %s was created, because %s could not verify this cluster with "
            "it: the tls-cert-file of node %s, %s, %s. Append the CA's certificate to that file on "
            "each node, and send the nodes SIGHUP",
            kind, holders, server->settings->node_name, cert_file,
            rv == NL_ENOTFOUND ? "doesn't have the CA's certificate" : nl_strerror(rv));
        return false;
    }
    op->text = malloc(NL_JOIN_TOKEN_SIZE);
    const char *proxy = server->settings->public_tls_address;
    if (op->text == NULL || (proxy != NULL && nl_join_token_allow_public(parts, proxy) != NL_OK)) {
        nl_control_op_fail(op, NL_RPC_RESOURCE_EXHAUSTED, "failed: this node is out of memory");
        return false;
    }
    return true;
}

void nl_control_create_join_token(struct nl_control_op *op) {
    const Nodelink__V1__CreateJoinTokenRequest *request = (const void *)op->request;
    if (!nl_control_labels_ok(op, request->labels, request->n_labels)) {
        return;
    }
    struct nl_join_token_parts parts;
    uint8_t hash[NL_SHA256_LEN];
    op->what = "the join token";
    op->write_done = on_join_token_created;
    if (request->ephemeral_ms > NL_STATE_EPHEMERAL_MAX_MS) {
        nl_control_op_fail(op, NL_RPC_INVALID_ARGUMENT,
                           "the join token is not valid: ephemeral agents can be kept for at most "
                           "30 days");
        return;
    }
    if (!nl_control_new_pinned_secret(op, "join token", "hosts", &parts)) {
        return;
    }
    nl_join_token_text(&parts, op->text);
    nl_sha256_of(parts.secret, strlen(parts.secret), hash);
    Nodelink__V1__JoinTokenCreate m = NODELINK__V1__JOIN_TOKEN_CREATE__INIT;
    m.id = parts.id;
    m.secret_sha256 = (ProtobufCBinaryData){sizeof hash, hash};
    m.n_labels = request->n_labels;
    m.labels = request->labels;
    m.ephemeral_ms = request->ephemeral_ms;
    m.uses = request->uses != 0 ? request->uses : USES_DEFAULT;
    m.valid_ms = request->valid_ms != 0 ? request->valid_ms : VALID_DEFAULT_MS;
    Nodelink__V1__Command command = nl_control_command(&m.base);
    nl_control_write(op, &command);
}

// ---- list --------------------------------------------------------------------

static void reply_join_token_list(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const struct nl_state *state = nl_control_state(op);
    Nodelink__V1__JoinToken *records = calloc(NL_STATE_JOIN_TOKENS_MAX, sizeof *records);
    Nodelink__V1__JoinToken **list = calloc(NL_STATE_JOIN_TOKENS_MAX, sizeof *list);
    if (records != NULL && list != NULL) {
        Nodelink__V1__ListJoinTokensReply reply = NODELINK__V1__LIST_JOIN_TOKENS_REPLY__INIT;
        const struct nl_join_token *token = nl_state_join_token_next(state, NULL);
        for (; token != NULL; token = nl_state_join_token_next(state, token->id)) {
            Nodelink__V1__JoinToken *record = &records[reply.n_tokens];
            nodelink__v1__join_token__init(record);
            record->id = token->id;
            record->labels = token->labels;
            record->n_labels = token->n_labels;
            record->uses_max = token->uses_max;
            record->uses = token->uses;
            record->expires_ms = token->expires_ms;
            record->created_ms = token->created_ms;
            record->ephemeral_ms = token->ephemeral_ms;
            list[reply.n_tokens++] = record;
        }
        reply.header = header;
        reply.tokens = list;
        nl_page_reply(op, &reply.base);
    } else {
        nl_control_no_memory(op->call);
    }
    free(records);
    free(list);
}

void nl_control_list_join_tokens(struct nl_control_op *op) {
    nl_list_read(op, reply_join_token_list);
}

// ---- revoke ------------------------------------------------------------------

static void on_join_token_revoked(struct nl_control_op *op, struct nl_outcome outcome,
                                  Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__RevokeJoinTokenRequest *request = (const void *)op->request;
    Nodelink__V1__RevokeJoinTokenReply reply = NODELINK__V1__REVOKE_JOIN_TOKEN_REPLY__INIT;
    reply.header = header;
    reply.existed = outcome.code == NL_OUTCOME_OK;
    nl_log(NL_LOG_INFO, "control", "join token revoked", "id", request->id, "peer",
           nl_rpc_call_peer(op->call), NULL);
    nl_rpc_call_reply(op->call, &reply.base);
}

void nl_control_revoke_join_token(struct nl_control_op *op) {
    Nodelink__V1__RevokeJoinTokenRequest *request = (void *)op->request;
    if (!nl_control_id_ok(op, "id", request->id)) {
        return;
    }
    op->what = "the join token";
    op->write_done = on_join_token_revoked;
    Nodelink__V1__JoinTokenRevoke m = NODELINK__V1__JOIN_TOKEN_REVOKE__INIT;
    m.id = request->id;
    Nodelink__V1__Command command = nl_control_command(&m.base);
    nl_control_write(op, &command);
}
