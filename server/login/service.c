#include "server/login/service.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/log.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/proto/names.h"
#include "server/auth/auth.h"
#include "server/auth/issuer.h"

// ---- shared by the methods -----------------------------------------------------

void nl_login_answer(struct nl_control_op *op,
                     void (*answer)(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header)) {
    Nodelink__V1__ReadOptions local = NODELINK__V1__READ_OPTIONS__INIT;
    local.stale = true;
    op->has_own_credential = true;
    nl_control_read(op, &local, answer);
}

bool nl_login_has_provider(struct nl_control_op *op) {
    const struct nl_settings *settings = op->control->server->settings;
    if (settings->jwt_client_id != NULL) {
        return true;
    }
    // Fail with UNAVAILABLE, because another node may already be configured for single sign-on.
    nl_control_op_fail(op, NL_RPC_UNAVAILABLE,
                       "failed: node %s is not configured for single sign-on (jwt-client-id)",
                       settings->node_name);
    return false;
}

void nl_login_refuse(struct nl_control_op *op, const char *id, const char *why) {
    struct nl_who who = {.kind = NL_WHO_NOBODY, .why = why};
    snprintf(who.token, sizeof who.token, "%s", nl_text_id_ok(id) ? id : "");
    nl_auth_client_unknown(op->control->server, &who, nl_rpc_call_peer(op->call),
                           nl_rpc_call_method(op->call));
    nl_control_op_fail(op, NL_RPC_UNAUTHENTICATED, "%s", why);
}

void nl_login_identify(struct nl_control_op *op, const char *user, const char *token_id) {
    nl_rpc_call_known(op->call);
    op->who.kind = NL_WHO_USER;
    snprintf(op->who.user, sizeof op->who.user, "%s", user);
    snprintf(op->who.token, sizeof op->who.token, "%s", token_id);
}

void nl_login_reply(struct nl_control_op *op, uint64_t expires_ms) {
    const struct nl_server *server = op->control->server;
    const Nodelink__V1__AccessRecord *record =
        server->cluster != NULL
            ? nl_state_access(nl_cluster_state(server->cluster), NL_ACCESS_USER, op->who.user)
            : NULL;
    Nodelink__V1__LoginReply reply = NODELINK__V1__LOGIN_REPLY__INIT;
    nl_log(NL_LOG_INFO, "control", "user logged in", "user", op->who.user, "token", op->who.token,
           "peer", nl_rpc_call_peer(op->call), NULL);
    reply.user = op->who.user;
    reply.n_roles = record != NULL ? record->user->n_roles : 0;
    reply.roles = record != NULL ? record->user->roles : NULL;
    reply.token_id = op->who.token;
    reply.expires_ms = expires_ms;
    reply.n_servers = server->addresses.count;
    reply.servers = server->addresses.list;
    nl_rpc_call_reply(op->call, &reply.base);
}

void nl_login_failed(struct nl_control_op *op, struct nl_outcome outcome) {
    if (outcome.code == NL_OUTCOME_LIMIT) {
        nl_control_fail(op->call, NL_RPC_RESOURCE_EXHAUSTED,
                        "failed: the limit of %u users, roles and tokens is reached; ask an "
                        "administrator to remove some",
                        NL_STATE_ACCESS_MAX);
    } else {
        nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT,
                        "the login of user %s is not valid: a user name must be printable ASCII "
                        "without spaces, double quotes or backslashes (see jwt-claim), and the "
                        "request needs a valid token_name and a new token_sha256",
                        op->who.user);
    }
}

// ---- what a client needs to know -----------------------------------------------

static void handle_get_login_info(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    const struct nl_server *server = user;
    const struct nl_settings *settings = server->settings;
    Nodelink__V1__GetLoginInfoReply reply = NODELINK__V1__GET_LOGIN_INFO_REPLY__INIT;
    Nodelink__V1__IdentityProvider provider = NODELINK__V1__IDENTITY_PROVIDER__INIT;
    uint8_t root[NL_SHA256_LEN];
    nl_rpc_message_free(message);
    reply.cluster = settings->cluster_name;
    reply.public_tls_address = nl_message_text(settings->public_tls_address);
    if (settings->tls_cert_file != NULL && nl_issuer_root(server->issuer, root) == NL_OK) {
        reply.ca_sha256 = (ProtobufCBinaryData){sizeof root, root};
    }
    if (settings->jwt_client_id != NULL) {
        provider.issuer = settings->jwt_issuer;
        provider.client_id = settings->jwt_client_id;
        provider.client_secret = nl_message_text(settings->jwt_public_client_secret);
        provider.scopes = nl_message_text(settings->jwt_scopes);
        provider.redirect_uri = nl_message_text(settings->jwt_redirect_uri);
        reply.provider = &provider;
    }
    nl_rpc_call_reply(call, &reply.base);
}

// ---- logout --------------------------------------------------------------------

static void reply_logout(struct nl_control_op *op, bool existed) {
    Nodelink__V1__LogoutReply reply = NODELINK__V1__LOGOUT_REPLY__INIT;
    reply.existed = existed;
    nl_rpc_call_reply(op->call, &reply.base);
}

static void on_token_revoked(struct nl_control_op *op, struct nl_outcome outcome,
                             Nodelink__V1__ReplyHeader *header) {
    (void)header;
    nl_log(NL_LOG_INFO, "control", "user logged out", "user", op->who.user, "token", op->who.token,
           "peer", nl_rpc_call_peer(op->call), NULL);
    reply_logout(op, outcome.code == NL_OUTCOME_OK);
}

// Identifies the caller by its token. nl_auth_caller does not fit here, because it treats a call
// without a token as an internal call from this node.
static void identify_caller(const struct nl_control_op *op, struct nl_who *ret) {
    const char *value = nl_rpc_call_metadata(op->call, NL_METADATA_AUTHORIZATION);
    nl_auth_who(op->control->server, nl_auth_bearer(value), ret);
}

static void revoke_own_token(struct nl_control_op *op) {
    Nodelink__V1__AccessRemove m = NODELINK__V1__ACCESS_REMOVE__INIT;
    struct nl_who who;
    identify_caller(op, &who);
    if (who.kind == NL_WHO_NOBODY || who.kind == NL_WHO_UNSURE) {
        nl_login_refuse(op, who.token, who.why != NULL ? who.why : "wrong token");
        return;
    }
    if (who.token[0] == '\0') {
        nl_control_op_fail(op, NL_RPC_FAILED_PRECONDITION,
                           "failed: only a user token can be revoked by logging out");
        return;
    }
    nl_login_identify(op, who.user, who.token);
    op->what = "the logout";
    op->write_done = on_token_revoked;
    m.token = op->who.token;
    Nodelink__V1__Command command = nl_control_command(&m.base);
    nl_control_write(op, &command);
}

static void handle_logout(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    struct nl_control_op *op = nl_control_op_new(user, call, message);
    struct nl_who who;
    if (op == NULL) {
        return;
    }
    identify_caller(op, &who);
    if (who.kind == NL_WHO_UNSURE) {
        nl_control_catch_up(op, revoke_own_token);
    } else {
        revoke_own_token(op);
    }
}

const struct nl_rpc_method nl_login_methods[] = {
    {"GetLoginInfo", NL_RPC_UNARY, handle_get_login_info, NULL},
    {"RedeemInvitation", NL_RPC_UNARY, nl_login_redeem, NULL},
    {"ExchangeIdToken", NL_RPC_UNARY, nl_login_exchange, NULL},
    {"Logout", NL_RPC_UNARY, handle_logout, NULL},
    {"BeginSignOn", NL_RPC_UNARY, nl_login_begin_sign_on, NULL},
    {"CreateBrowserCode", NL_RPC_UNARY, nl_login_create_code, NULL},
    {"RedeemBrowserCode", NL_RPC_UNARY, nl_login_redeem_code, NULL},
    {NULL, NL_RPC_UNARY, NULL, NULL},
};
