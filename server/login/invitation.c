// LoginService.RedeemInvitation.
#include <string.h>

#include "common/base/crypto.h"
#include "server/login/service.h"

// Returns the message for a rejected invitation, or NULL if the outcome is not a rejection.
static const char *rejection_message(enum nl_outcome_code code) {
    switch (code) {
        case NL_OUTCOME_BAD_TOKEN:
            return "the invitation is not known: it was revoked, has expired, or belongs to "
                   "another cluster";
        case NL_OUTCOME_TOO_LATE:
            return "the invitation has expired";
        case NL_OUTCOME_CONFLICT:
            return "the invitation was already used; if you did not use it, tell an administrator "
                   "to revoke it";
        default:
            return NULL;
    }
}

static void on_invitation_redeemed(struct nl_control_op *op, struct nl_outcome outcome,
                                   Nodelink__V1__ReplyHeader *header) {
    (void)header;
    if (outcome.code == NL_OUTCOME_OK || outcome.code == NL_OUTCOME_EXISTED) {
        nl_login_reply(op, outcome.value);
    } else if (rejection_message(outcome.code) != NULL) {
        nl_control_fail(op->call, NL_RPC_UNAUTHENTICATED, "%s", rejection_message(outcome.code));
    } else {
        nl_login_failed(op, outcome);
    }
}

static void reply_with_user(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    Nodelink__V1__LoginReply reply = NODELINK__V1__LOGIN_REPLY__INIT;
    (void)header;
    reply.user = op->who.user;
    nl_rpc_call_reply(op->call, &reply.base);
}

// Proposes the command if this node's state accepts the invitation. Otherwise returns the reason.
static const char *propose_redemption(struct nl_control_op *op) {
    const Nodelink__V1__RedeemInvitationRequest *request = (const void *)op->request;
    const struct nl_cluster *cluster = op->control->server->cluster;
    const struct nl_state *state = nl_cluster_state(cluster);
    Nodelink__V1__InvitationRedeem m = NODELINK__V1__INVITATION_REDEEM__INIT;
    uint8_t hash[NL_SHA256_LEN];
    nl_sha256_of(request->secret, strlen(request->secret), hash);
    m.id = request->id;
    m.secret_sha256 = (ProtobufCBinaryData){sizeof hash, hash};
    m.token_sha256 = request->token_sha256;
    m.token_name = request->token_name;
    const char *why =
        rejection_message(nl_invitation_check(state, &m, nl_cluster_wall_ms(cluster)));
    if (why != NULL) {
        return why;
    }
    nl_login_identify(op, nl_state_access(state, NL_ACCESS_TOKEN, m.id)->token->user, m.id);
    if (request->dry_run) {
        nl_login_answer(op, reply_with_user);
        return NULL;
    }
    m.user = op->who.user;
    Nodelink__V1__Command command = nl_control_command(&m.base);
    nl_control_write(op, &command);
    return NULL;
}

static void propose_or_refuse(struct nl_control_op *op) {
    const char *why = propose_redemption(op);
    if (why != NULL) {
        nl_login_refuse(op, ((const Nodelink__V1__RedeemInvitationRequest *)op->request)->id, why);
    }
}

void nl_login_redeem(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    struct nl_control_op *op = nl_control_op_new(user, call, message);
    if (op == NULL) {
        return;
    }
    op->what = "the login";
    op->write_done = on_invitation_redeemed;
    if (propose_redemption(op) != NULL) {
        nl_control_catch_up(op, propose_or_refuse);
    }
}
