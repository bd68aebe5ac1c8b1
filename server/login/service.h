// LoginService, and what its methods share. Loop thread.
#ifndef NODELINK_SERVER_LOGIN_SERVICE_H
#define NODELINK_SERVER_LOGIN_SERVICE_H

#include <jansson.h>
#include <nodelink/v1/login.pb-c.h>

#include "server/control/control.h"

extern const struct nl_rpc_method nl_login_methods[];  // `user` of each is the nl_server

void nl_login_redeem(struct nl_rpc_call *call, void *user, ProtobufCMessage *message);
void nl_login_exchange(struct nl_rpc_call *call, void *user, ProtobufCMessage *message);

// Calls `then` with the operation once this node is up to date, or fails the operation.
void nl_login_catch_up(struct nl_control_op *op, void (*then)(struct nl_control_op *op));
// Asks the provider's UserInfo endpoint and calls `then`, or fails the operation. `then` takes the
// claims, which are NULL if the provider has no such endpoint. The token is borrowed until then.
void nl_login_userinfo(struct nl_control_op *op, const char *access_token,
                       void (*then)(struct nl_control_op *op, json_t *claims));
// Records the refusal in the log and the audit log, and ends the operation. `id` is that of the
// invitation, or "".
void nl_login_refuse(struct nl_control_op *op, const char *id, const char *why);
// The credential is valid: from now on the operation is this user's, also in the audit log.
void nl_login_identify(struct nl_control_op *op, const char *user, const char *token_id);
// Answers a login that has stored the token of op->who.
void nl_login_reply(struct nl_control_op *op, uint64_t expires_ms);
// Answers a login with an outcome that has no message of its own.
void nl_login_failed(struct nl_control_op *op, struct nl_outcome outcome);

#endif
