// The OAuth authorization code flow with PKCE, for the web UI. The node talks to the identity
// provider, so the provider needs no CORS support. The browser keeps the PKCE verifier, so any node
// can finish a login.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/net/oauth.h"
#include "common/net/url.h"
#include "common/proto/messages.h"
#include "server/auth/jwt.h"
#include "server/login/service.h"

enum { URI_MAX = 1024, CODE_MAX = 8192 };

// Derives the OIDC nonce from the verifier, so that only the holder of the verifier can use the ID
// token, even if the provider ignores PKCE.
static void derive_nonce(const char *verifier, char ret[NL_OIDC_RANDOM_SIZE]) {
    char text[NL_OIDC_RANDOM_SIZE + 8];
    snprintf(text, sizeof text, "nonce %s", verifier);
    nl_oidc_challenge(text, ret);
}

const char *nl_login_web_client(const struct nl_settings *settings) {
    return settings->jwt_web_client_id != NULL ? settings->jwt_web_client_id
                                               : settings->jwt_client_id;
}

static bool validate_redirect_uri(struct nl_control_op *op, const char *uri) {
    struct nl_url url;
    bool ok = strlen(uri) <= URI_MAX && nl_url_parse(uri, &url);
    if (!ok) {
        nl_control_op_fail(op, NL_RPC_INVALID_ARGUMENT,
                           "redirect_uri must be the http:// or https:// address of the web UI");
    }
    return ok;
}

// ---- the start -----------------------------------------------------------------

static void free_json(void *kept) {
    json_decref(kept);
}

static void reply_with_url(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__BeginSignOnRequest *request = (const void *)op->request;
    const struct nl_settings *settings = op->control->server->settings;
    const char *endpoint = json_string_value(op->kept);
    Nodelink__V1__BeginSignOnReply reply = NODELINK__V1__BEGIN_SIGN_ON_REPLY__INIT;
    char state[NL_OIDC_RANDOM_SIZE], verifier[NL_OIDC_RANDOM_SIZE];
    char challenge[NL_OIDC_RANDOM_SIZE], nonce[NL_OIDC_RANDOM_SIZE];
    (void)header;
    nl_oidc_random(state);
    nl_oidc_random(verifier);
    nl_oidc_challenge(verifier, challenge);
    derive_nonce(verifier, nonce);
    // clang-format off
    const char *const fields[] = {
        "response_type", "code",
        "client_id", nl_login_web_client(settings),
        "redirect_uri", request->redirect_uri,
        "scope", settings->jwt_scopes,
        "state", state,
        "nonce", nonce,
        "code_challenge", challenge,
        "code_challenge_method", "S256",
        NULL};
    // clang-format on
    char *query = nl_oidc_form(fields), separator = strchr(endpoint, '?') != NULL ? '&' : '?';
    if (query == NULL || asprintf(&reply.url, "%s%c%s", endpoint, separator, query) < 0) {
        nl_control_no_memory(op->call);
    } else {
        reply.state = state;
        reply.verifier = verifier;
        nl_rpc_call_reply(op->call, &reply.base);
        free(reply.url);
    }
    free(query);
}

static void on_authorization_endpoint(struct nl_control_op *op, json_t *endpoint) {
    op->kept = endpoint;
    op->drop = free_json;
    nl_login_answer(op, reply_with_url);
}

void nl_login_begin_sign_on(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    static const struct nl_provider_request ENDPOINT = {.endpoint = "authorization_endpoint",
                                                        .title = "authorization endpoint",
                                                        .then = on_authorization_endpoint};
    const Nodelink__V1__BeginSignOnRequest *request = (const void *)message;
    struct nl_control_op *op = nl_control_op_new(user, call, message);
    if (op != NULL && nl_login_has_provider(op) &&
        validate_redirect_uri(op, request->redirect_uri)) {
        nl_login_ask_provider(op, &ENDPOINT);
    }
}

// ---- the end -------------------------------------------------------------------

static bool copy_token_field(char **field, const json_t *tokens, const char *name) {
    char *copy = strdup(nl_message_text(json_string_value(json_object_get(tokens, name))));
    if (copy == NULL) {
        return false;
    }
    if (*field != protobuf_c_empty_string) {
        free(*field);
    }
    *field = copy;
    return true;
}

static void on_provider_tokens(struct nl_control_op *op, json_t *tokens) {
    Nodelink__V1__ExchangeIdTokenRequest *request = (void *)op->request;
    bool stored = copy_token_field(&request->id_token, tokens, "id_token") &&
                  copy_token_field(&request->access_token, tokens, "access_token");
    json_decref(tokens);
    if (!stored) {
        nl_control_op_fail(op, NL_RPC_RESOURCE_EXHAUSTED, "failed: this node is out of memory");
    } else if (request->id_token[0] == '\0') {
        nl_control_op_fail(op, NL_RPC_FAILED_PRECONDITION,
                           "failed: the identity provider sent no ID token; its client must be "
                           "allowed the scope openid");
    } else {
        nl_login_verify(op);
    }
}

static void redeem_code(struct nl_control_op *op) {
    const Nodelink__V1__AuthorizationCode *code =
        ((const Nodelink__V1__ExchangeIdTokenRequest *)op->request)->code;
    const struct nl_settings *settings = op->control->server->settings;
    bool confidential = settings->jwt_web_client_secret_file != NULL;
    const char *client = nl_login_web_client(settings);
    bool is_shared = !confidential && strcmp(client, settings->jwt_client_id) == 0;
    // clang-format off
    const char *const fields[] = {
        "client_id", client,
        "client_secret", is_shared ? settings->jwt_public_client_secret : NULL,
        "grant_type", "authorization_code",
        "code", code->code,
        "redirect_uri", code->redirect_uri,
        "code_verifier", code->verifier,
        NULL};
    // clang-format on
    const struct nl_provider_request request = {.endpoint = "token_endpoint",
                                                .title = "token endpoint",
                                                .form = nl_oidc_form(fields),
                                                .confidential = confidential,
                                                .then = on_provider_tokens};
    if (request.form == NULL) {
        nl_control_op_fail(op, NL_RPC_RESOURCE_EXHAUSTED, "failed: this node is out of memory");
    } else {
        nl_login_ask_provider(op, &request);
    }
}

void nl_login_fetch_tokens(struct nl_control_op *op) {
    const Nodelink__V1__AuthorizationCode *code =
        ((const Nodelink__V1__ExchangeIdTokenRequest *)op->request)->code;
    const struct nl_settings *settings = op->control->server->settings;
    if (code->code[0] == '\0' || strlen(code->code) > CODE_MAX ||
        strlen(code->verifier) != NL_OIDC_RANDOM_SIZE - 1) {
        nl_control_op_fail(op, NL_RPC_INVALID_ARGUMENT,
                           "the authorization code or its verifier is missing or malformed");
        return;
    }
    if (code->issuer[0] != '\0' && strcmp(code->issuer, settings->jwt_issuer) != 0) {
        nl_login_refuse(op, "", "the authorization code is from another provider (wrong iss)");
        return;
    }
    // A code works only once. A node without a quorum must leave it to the node that is asked next.
    if (validate_redirect_uri(op, code->redirect_uri)) {
        nl_control_catch_up(op, redeem_code);
    }
}

bool nl_login_code_matches(const Nodelink__V1__ExchangeIdTokenRequest *request) {
    char nonce[NL_OIDC_RANDOM_SIZE];
    derive_nonce(request->code->verifier, nonce);
    return nl_jwt_has_nonce(request->id_token, nonce);
}
