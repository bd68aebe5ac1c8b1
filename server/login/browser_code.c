// One-time codes that pass the token of `nodelink ui` to a browser without putting the token into a
// URL. The browser gets the same token, so no new credential exists that could outlive a
// revocation. A code exists only in the memory of the node that created it, and names that node,
// so that the other nodes can forward it.
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/secret.h"
#include "common/proto/messages.h"
#include "common/proto/names.h"
#include "server/auth/auth.h"
#include "server/auth/jwks.h"
#include "server/base/web_url.h"
#include "server/login/service.h"

enum { CODES_MAX = 256, CODES_OF_USER_MAX = 4, VALID_MS = 120000, CODE_SIZE = 64 };
enum { FORWARD_MS = 8000 };  // less than the web UI waits

typedef Nodelink__V1__RedeemBrowserCodeRequest RedeemRequest;

struct code {
    char *token;  // owned; NULL: the slot is free
    uint8_t sha256[NL_SHA256_LEN];
    char user[NL_STATE_USER_NAME_MAX + 1];
    uint64_t expires_ms;  // monotonic
};

struct nl_browser_codes {
    struct code slots[CODES_MAX];
};

static void erase_code(struct code *code) {
    nl_free_secret(code->token);
    code->token = NULL;
}

static void erase_expired_codes(struct nl_browser_codes *codes, uint64_t ms) {
    for (size_t i = 0; codes != NULL && i < CODES_MAX; i++) {
        if (codes->slots[i].expires_ms <= ms) {
            erase_code(&codes->slots[i]);
        }
    }
}

void nl_browser_codes_free(struct nl_browser_codes *codes) {
    erase_expired_codes(codes, UINT64_MAX);
    free(codes);
}

// Writes "nlb_NODE_", the prefix of a node's codes, and returns its length.
static size_t format_code_prefix(uint64_t node, char out[CODE_SIZE]) {
    return (size_t)snprintf(out, CODE_SIZE, "nlb_%" PRIu64 "_", node);
}

static void audit_login(const struct nl_control_op *op, const char *method, const char *peer) {
    struct nl_server *server = op->control->server;
    nl_rpc_call_known(op->call);
    nl_audit_note(
        nl_auth_audit(server->auth),
        &(struct nl_audit_entry){.who = &op->who,
                                 .peer = peer,
                                 .request_id = nl_control_request_id(op->call),
                                 .verb = "login",
                                 .command = method,
                                 .index = nl_state_index(nl_cluster_state(server->cluster))});
}

static void fail_unauthenticated(struct nl_control_op *op, const char *peer) {
    const char *why =
        nl_auth_client_unknown(op->control->server, &op->who, peer, nl_rpc_call_method(op->call));
    nl_control_fail(op->call,
                    nl_jwks_cannot_tell(why) ? NL_RPC_UNAVAILABLE : NL_RPC_UNAUTHENTICATED, "%s",
                    why);
}

// ---- create --------------------------------------------------------------------

static const char *caller_bearer_token(const struct nl_control_op *op) {
    return nl_auth_bearer(nl_rpc_call_metadata(op->call, NL_METADATA_AUTHORIZATION));
}

// Returns a slot for a new code, or NULL if none is free. A user with too many codes loses the
// oldest one.
static struct code *allocate_code_slot(struct nl_server *server, const char *user) {
    struct code *unused = NULL, *oldest = NULL;
    size_t own = 0;
    if (server->browser_codes == NULL) {
        server->browser_codes = calloc(1, sizeof *server->browser_codes);
    }
    erase_expired_codes(server->browser_codes, nl_clock_mono_ms());
    for (size_t i = 0; server->browser_codes != NULL && i < CODES_MAX; i++) {
        struct code *code = &server->browser_codes->slots[i];
        if (code->token == NULL) {
            unused = code;
        } else if (strcmp(code->user, user) == 0) {
            own++;
            oldest = oldest == NULL || code->expires_ms < oldest->expires_ms ? code : oldest;
        }
    }
    if (oldest == NULL || own < CODES_OF_USER_MAX) {
        return unused;
    }
    erase_code(oldest);
    return oldest;
}

static void create_code(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    struct nl_server *server = op->control->server;
    Nodelink__V1__CreateBrowserCodeReply reply = NODELINK__V1__CREATE_BROWSER_CODE_REPLY__INIT;
    char text[CODE_SIZE], url[NL_WEB_URL_SIZE];
    struct nl_limited limited;
    (void)header;
    nl_auth_who(server, caller_bearer_token(op), &op->who);
    if (op->who.kind <= NL_WHO_UNSURE) {
        fail_unauthenticated(op, nl_rpc_call_peer(op->call));
        return;
    }
    if (!nl_rate_limits_allow(server, NL_LIMIT_READS, &op->who, NULL, NULL, &limited)) {
        nl_control_fail(op->call, NL_RPC_RESOURCE_EXHAUSTED, "%s", limited.text);
        return;
    }
    if (nl_web_url_nearest(server, url)[0] == '\0') {
        nl_control_fail(op->call, NL_RPC_FAILED_PRECONDITION,
                        "failed: node %s serves no web UI; set http-listen in its configuration",
                        server->settings->node_name);
        return;
    }
    struct code *code = allocate_code_slot(server, op->who.user);
    if (code == NULL || (code->token = strdup(caller_bearer_token(op))) == NULL) {
        nl_control_fail(
            op->call, NL_RPC_RESOURCE_EXHAUSTED,
            "failed: node %s has too many unused sign-in links (at most %d); try again later",
            server->settings->node_name, CODES_MAX);
        return;
    }
    nl_random_id(text + format_code_prefix(nl_cluster_id(server->cluster), text));
    nl_sha256_of(text, strlen(text), code->sha256);
    snprintf(code->user, sizeof code->user, "%s", op->who.user);
    code->expires_ms = nl_clock_mono_ms() + VALID_MS;
    audit_login(op, "CreateBrowserCode", nl_rpc_call_peer(op->call));
    reply.code = text;
    reply.web_url = url;
    reply.valid_ms = VALID_MS;
    nl_rpc_call_reply(op->call, &reply.base);
}

static void answer_create_code(struct nl_control_op *op) {
    nl_login_answer(op, create_code);
}

void nl_login_create_code(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    struct nl_control_op *op = nl_control_op_new(user, call, message);
    if (op == NULL) {
        return;
    }
    nl_auth_who(user, caller_bearer_token(op), &op->who);
    if (op->who.kind == NL_WHO_UNSURE) {
        nl_control_catch_up(op, answer_create_code);
    } else {
        answer_create_code(op);
    }
}

// ---- forward -------------------------------------------------------------------

struct forwarded {
    struct nl_server *server;
    struct nl_rpc_call *call;  // a reference
    char node[NL_STATE_ID_MAX + 1];
};

// Returns the other member that created the code, or NULL.
static const struct nl_cluster_peer_status *find_creator(struct nl_cluster *cluster,
                                                         const char *text) {
    const struct nl_cluster_peer_status *peer = nl_cluster_peer_next(cluster, 0);
    char prefix[CODE_SIZE];
    for (; peer != NULL; peer = nl_cluster_peer_next(cluster, peer->id)) {
        size_t len = format_code_prefix(peer->id, prefix);
        if (peer->id != nl_cluster_id(cluster) && strncmp(text, prefix, len) == 0) {
            return peer;
        }
    }
    return NULL;
}

static void on_forwarded(void *user, const struct nl_rpc_status *status, ProtobufCMessage *reply) {
    struct forwarded *f = user;
    if (reply != NULL) {
        char *token = ((Nodelink__V1__RedeemBrowserCodeReply *)reply)->token;
        nl_rpc_call_known(f->call);
        nl_rpc_call_reply(f->call, reply);
        explicit_bzero(token, strlen(token));
    } else if (status->code == NL_RPC_UNAUTHENTICATED) {
        nl_control_fail(f->call, status->code, "%s", status->message);
    } else {
        nl_control_fail(f->call, NL_RPC_UNAVAILABLE,
                        "failed: node %s, which created the sign-in link, is not available; run "
                        "nodelink ui again",
                        f->node);
    }
    nl_rpc_message_free(reply);
    nl_rpc_call_unref(f->call);
    f->server->control->operations--;
    f->server->forwarded_codes--;
    free(f);
}

static void forward_code(struct nl_control_op *op, const struct nl_cluster_peer_status *creator) {
    struct nl_server *server = op->control->server;
    RedeemRequest request = NODELINK__V1__REDEEM_BROWSER_CODE_REQUEST__INIT;
    struct forwarded *f = malloc(sizeof *f);
    if (f == NULL) {
        nl_control_fail(op->call, NL_RPC_UNAVAILABLE, "failed: this node is out of memory");
        return;
    }
    *f = (struct forwarded){.server = server, .call = op->call};
    snprintf(f->node, sizeof f->node, "%s", creator->name);
    nl_rpc_call_ref(op->call);
    server->control->operations++;
    server->forwarded_codes++;
    request.code = ((const RedeemRequest *)op->request)->code;
    request.forwarded_for = nl_message_text(nl_rpc_call_peer(op->call));
    struct nl_rpc_channel *channel = nl_cluster_peer_channel(server->cluster, creator->id);
    const struct nl_rpc_call_options options = {
        .metadata = nl_cluster_peer_metadata(server->cluster), .timeout_ms = FORWARD_MS};
    if (channel == NULL ||
        nl_rpc_unary(channel, &nodelink__v1__login_service__descriptor, "RedeemBrowserCode",
                     &options, &request.base, on_forwarded, f, NULL) != NL_OK) {
        on_forwarded(f, &(struct nl_rpc_status){NL_RPC_UNAVAILABLE, ""}, NULL);
    }
}

// ---- redeem --------------------------------------------------------------------

static struct code *find_code(struct nl_browser_codes *codes, const char *text) {
    uint8_t hash[NL_SHA256_LEN];
    nl_sha256_of(text, strlen(text), hash);
    erase_expired_codes(codes, nl_clock_mono_ms());
    for (size_t i = 0; codes != NULL && i < CODES_MAX; i++) {
        struct code *code = &codes->slots[i];
        if (code->token != NULL && nl_equal_const_time(code->sha256, hash, sizeof hash)) {
            return code;
        }
    }
    return NULL;
}

static void redeem_own_code(struct nl_control_op *op, const char *text, const char *browser) {
    struct nl_server *server = op->control->server;
    Nodelink__V1__RedeemBrowserCodeReply reply = NODELINK__V1__REDEEM_BROWSER_CODE_REPLY__INIT;
    struct code *code = find_code(server->browser_codes, text);
    if (code == NULL) {
        op->who = (struct nl_who){.why = "the sign-in link was already used, or has expired"};
        fail_unauthenticated(op, browser);
        return;
    }
    nl_auth_who(server, code->token, &op->who);
    if (op->who.kind <= NL_WHO_UNSURE) {
        fail_unauthenticated(op, browser);
    } else {
        audit_login(op, "RedeemBrowserCode", browser);
        reply.token = code->token;
        nl_rpc_call_reply(op->call, &reply.base);
    }
    erase_code(code);
}

static void redeem_code(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const RedeemRequest *request = (const void *)op->request;
    struct nl_server *server = op->control->server;
    (void)header;
    if (request->forwarded_for[0] != '\0') {
        if (nl_cluster_authorize_peer(server->cluster, op->call)) {
            redeem_own_code(op, request->code, request->forwarded_for);
        }
        return;
    }
    const struct nl_cluster_peer_status *creator = find_creator(server->cluster, request->code);
    if (creator == NULL || strlen(request->code) >= CODE_SIZE) {
        redeem_own_code(op, request->code, nl_rpc_call_peer(op->call));
    } else if (server->forwarded_codes >= CODES_MAX) {
        nl_control_fail(
            op->call, NL_RPC_RESOURCE_EXHAUSTED,
            "failed: node %s is checking too many sign-in links (at most %d); try again later",
            server->settings->node_name, CODES_MAX);
    } else {
        forward_code(op, creator);
    }
}

void nl_login_redeem_code(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    struct nl_control_op *op = nl_control_op_new(user, call, message);
    if (op != NULL) {
        nl_login_answer(op, redeem_code);
    }
}
