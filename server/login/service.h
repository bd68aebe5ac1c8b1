// LoginService, and what its methods share. Loop thread.
#ifndef NODELINK_SERVER_LOGIN_SERVICE_H
#define NODELINK_SERVER_LOGIN_SERVICE_H

#include <jansson.h>
#include <nodelink/v1/login.pb-c.h>

#include "server/control/control.h"

extern const struct nl_rpc_method nl_login_methods[];  // each method's `user` is the nl_server

void nl_login_redeem(struct nl_rpc_call *call, void *user, ProtobufCMessage *message);
void nl_login_exchange(struct nl_rpc_call *call, void *user, ProtobufCMessage *message);
void nl_login_begin_sign_on(struct nl_rpc_call *call, void *user, ProtobufCMessage *message);
void nl_login_create_code(struct nl_rpc_call *call, void *user, ProtobufCMessage *message);
void nl_login_redeem_code(struct nl_rpc_call *call, void *user, ProtobufCMessage *message);
void nl_browser_codes_free(struct nl_browser_codes *codes);  // NULL is allowed

// Fails the operation unless this node is configured for single sign-on.
bool nl_login_has_provider(struct nl_control_op *op);
// Redeems the authorization code of an ExchangeIdTokenRequest, and stores the provider's tokens in
// the request. Then calls nl_login_verify, or fails the operation.
void nl_login_fetch_tokens(struct nl_control_op *op);
// Returns the client ID with which the web UI signs in.
const char *nl_login_web_client(const struct nl_settings *settings);
// Calls `then` once this node has tried to read the provider's keys again, or fails the operation.
void nl_login_await_keys(struct nl_control_op *op, void (*then)(struct nl_control_op *op));
// Continues an ExchangeIdTokenRequest that has its ID token.
void nl_login_verify(struct nl_control_op *op);
// Whether the request's verified ID token belongs to the login of its authorization code.
bool nl_login_code_matches(const Nodelink__V1__ExchangeIdTokenRequest *request);

struct nl_provider_request {
    const char *endpoint;  // the endpoint's name in the discovery document
    const char *title;     // the endpoint's name in error messages
    const char *reason;    // the start of an error; or NULL
    // Set at most one of the next two fields. If neither is set, the endpoint is not called, and
    // the result is its address as a JSON string.
    const char *access_token;  // for a GET; the result is NULL if there is no such endpoint
    char *form;                // for a POST; owned
    bool confidential;         // authenticate the POST with jwt-web-client-secret-file
    void (*then)(struct nl_control_op *op, json_t *result);  // takes ownership of the result
};
// Calls `then` with the provider's response, or fails the operation.
void nl_login_ask_provider(struct nl_control_op *op, const struct nl_provider_request *r);

// Calls `answer`, which must end the call, and frees the operation. This works without a quorum.
void nl_login_answer(struct nl_control_op *op,
                     void (*answer)(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header));
// Asks the provider's UserInfo endpoint and calls `then`, or fails the operation. `then` takes the
// claims, which are NULL if the provider has no such endpoint. The token is borrowed until then.
void nl_login_userinfo(struct nl_control_op *op, const char *access_token,
                       void (*then)(struct nl_control_op *op, json_t *claims));
// Records a refused login in the log and the audit log, and ends the operation. `id` is the
// invitation's id, or "".
void nl_login_refuse(struct nl_control_op *op, const char *id, const char *why);
// Attributes the operation to this user from now on, including in the audit log. Call this once the
// credential has been verified.
void nl_login_identify(struct nl_control_op *op, const char *user, const char *token_id);
// Sends the reply for a successful login, after the token in op->who has been stored.
void nl_login_reply(struct nl_control_op *op, uint64_t expires_ms);
// Fails a login with a generic error, for an outcome that has no specific message.
void nl_login_failed(struct nl_control_op *op, struct nl_outcome outcome);

#endif
