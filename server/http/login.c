// HTTP login routes. Credentials are sent in request bodies instead of URLs, so that proxies do not
// log them.
#include "server/http/login.h"

#include <nodelink/v1/login.pb-c.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/secret.h"
#include "common/tls/join_token.h"
#include "server/http/call.h"
#include "server/http/spec.h"

#define TOKEN_NAME ((char *)"browser")
enum { SECRET_LEN = NL_JOIN_TOKEN_PART - 1 };

// Sends `object` as the response, and takes ownership of it.
static void send_json(struct nl_http_request *request, json_t *object) {
    char *text = object != NULL ? json_dumps(object, JSON_COMPACT) : NULL;
    json_decref(object);
    if (text == NULL) {
        nl_http_no_memory(request);
        return;
    }
    nl_http_reply(request, 200, "application/json", text, strlen(text));
    nl_free_secret(text);
}

// Checks that the node is running, and applies the rate limit and query validation. Returns false
// after sending an error response.
static bool admit_login_request(struct nl_http_request *request, struct nl_server *server,
                                const struct nl_query *params) {
    if (server->cluster == NULL) {
        nl_http_fail(request, 503, "UNAVAILABLE", "ask another node", "this node is not running");
        return false;
    }
    return nl_http_limit(request, server, NL_LIMIT_READS, NULL) && nl_http_query(request, params);
}

// Parses the body and unpacks it with json_unpack. The caller owns the result. Returns NULL after
// sending an error response.
static json_t *parse_json_body(struct nl_http_request *request, struct nl_server *server,
                               const struct nl_query *params, const char *format, ...) {
    char why[256];
    size_t len = 0;
    const char *text = nl_http_request_body(request, &len);
    if (!admit_login_request(request, server, params)) {
        return NULL;
    }
    json_t *body = nl_http_body_parse(text, len, why, sizeof why);
    if (body == NULL) {
        nl_http_refuse(request, "%s", why);
        return NULL;
    }
    json_error_t error;
    va_list args;
    va_start(args, format);
    int rv = json_vunpack_ex(body, &error, JSON_STRICT, format, args);
    va_end(args);
    if (rv != 0) {
        nl_http_refuse(request, "the body has wrong fields: %s", error.text);
        json_decref(body);
        return NULL;
    }
    return body;
}

// Validates and hashes the new token's secret. The client chooses the secret, so that it can safely
// repeat the request.
static bool hash_secret(struct nl_http_request *request, const char *secret,
                        uint8_t ret[NL_SHA256_LEN]) {
    size_t len = strspn(secret, "abcdefghijklmnopqrstuvwxyz234567");
    if (len != SECRET_LEN || secret[len] != '\0') {
        nl_http_refuse(request, "secret must be %d random characters from a-z and 2-7", SECRET_LEN);
        return false;
    }
    nl_sha256_of(secret, len, ret);
    return true;
}

static void render_login(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__LoginReply *reply = (const void *)message;
    send_json(request, json_pack("{s:s, s:s, s:I}", "user", reply->user, "token_id",
                                 reply->token_id, "expires_ms", (json_int_t)reply->expires_ms));
}

// ---- routes ------------------------------------------------------------------

static void render_login_info(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__GetLoginInfoReply *reply = (const void *)message;
    send_json(request, json_pack("{s:s, s:b}", "cluster", reply->cluster, "single_sign_on",
                                 (int)(reply->provider != NULL)));
}

void nl_http_login_info(struct nl_http_request *request, void *user) {
    Nodelink__V1__GetLoginInfoRequest m = NODELINK__V1__GET_LOGIN_INFO_REQUEST__INIT;
    if (admit_login_request(request, user, NULL)) {
        nl_http_call(request, user, "GetLoginInfo", &m.base, render_login_info);
    }
}

void nl_http_login_invitation(struct nl_http_request *request, void *user) {
    Nodelink__V1__RedeemInvitationRequest m = NODELINK__V1__REDEEM_INVITATION_REQUEST__INIT;
    struct nl_join_token_parts parts;
    uint8_t hash[NL_SHA256_LEN];
    const char *code = "", *secret = "";
    const struct nl_query params[] = {NL_QUERY("dry-run", &m.dry_run), {0}};
    json_t *body =
        parse_json_body(request, user, params, "{s:s, s:s}", "code", &code, "secret", &secret);
    if (body == NULL) {
        return;
    }
    if (nl_invitation_parse(code, &parts) != NL_OK) {
        nl_http_refuse(request, "the invitation is incomplete or malformed; copy all of it");
    } else if (hash_secret(request, secret, hash)) {
        m.id = parts.id;
        m.secret = parts.secret;
        m.token_sha256 = (ProtobufCBinaryData){sizeof hash, hash};
        m.token_name = TOKEN_NAME;
        nl_http_call(request, user, "RedeemInvitation", &m.base, render_login);
    }
    json_decref(body);
}

static void render_sign_on_start(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__BeginSignOnReply *reply = (const void *)message;
    send_json(request, json_pack("{s:s, s:s, s:s}", "url", reply->url, "state", reply->state,
                                 "verifier", reply->verifier));
}

void nl_http_login_sso_begin(struct nl_http_request *request, void *user) {
    Nodelink__V1__BeginSignOnRequest m = NODELINK__V1__BEGIN_SIGN_ON_REQUEST__INIT;
    json_t *body = parse_json_body(request, user, NULL, "{s:s}", "redirect_uri", &m.redirect_uri);
    if (body != NULL) {
        nl_http_call(request, user, "BeginSignOn", &m.base, render_sign_on_start);
    }
    json_decref(body);
}

void nl_http_login_sso(struct nl_http_request *request, void *user) {
    Nodelink__V1__ExchangeIdTokenRequest m = NODELINK__V1__EXCHANGE_ID_TOKEN_REQUEST__INIT;
    Nodelink__V1__AuthorizationCode code = NODELINK__V1__AUTHORIZATION_CODE__INIT;
    uint8_t hash[NL_SHA256_LEN];
    const char *secret = "";
    json_t *body = parse_json_body(request, user, NULL, "{s:s, s:s, s:s, s?s, s:s}", "code",
                                   &code.code, "verifier", &code.verifier, "redirect_uri",
                                   &code.redirect_uri, "issuer", &code.issuer, "secret", &secret);
    if (body != NULL && hash_secret(request, secret, hash)) {
        m.code = &code;
        m.token_sha256 = (ProtobufCBinaryData){sizeof hash, hash};
        m.token_name = TOKEN_NAME;
        nl_http_call(request, user, "ExchangeIdToken", &m.base, render_login);
    }
    json_decref(body);
}

static void render_redeemed_token(struct nl_http_request *request,
                                  const ProtobufCMessage *message) {
    const Nodelink__V1__RedeemBrowserCodeReply *reply = (const void *)message;
    send_json(request, json_pack("{s:s}", "token", reply->token));
}

void nl_http_login_code(struct nl_http_request *request, void *user) {
    Nodelink__V1__RedeemBrowserCodeRequest m = NODELINK__V1__REDEEM_BROWSER_CODE_REQUEST__INIT;
    json_t *body = parse_json_body(request, user, NULL, "{s:s}", "code", &m.code);
    if (body != NULL) {
        nl_http_call(request, user, "RedeemBrowserCode", &m.base, render_redeemed_token);
    }
    json_decref(body);
}

static void render_logout(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__LogoutReply *reply = (const void *)message;
    send_json(request, json_pack("{s:b}", "existed", (int)reply->existed));
}

void nl_http_logout(struct nl_http_request *request, void *user) {
    Nodelink__V1__LogoutRequest m = NODELINK__V1__LOGOUT_REQUEST__INIT;
    nl_http_query_call(request, user, "Logout", &m.base, NULL, render_logout);
}
