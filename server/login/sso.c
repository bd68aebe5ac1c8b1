// LoginService.ExchangeIdToken.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/users.h"
#include "common/base/crypto.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/proto/users.h"
#include "server/auth/auth.h"
#include "server/auth/ci_identity.h"
#include "server/auth/jwks.h"
#include "server/login/service.h"

// One more group than a user may have, so that the state machine can detect that there are too
// many.
enum { GROUPS_MAX = NL_STATE_USER_GROUPS_MAX + 1 };
enum { WHY_SIZE = 900 };

// The identity that the provider has confirmed. Each operation of a login stores it in `kept`.
struct person {
    struct nl_jwt jwt;
    Nodelink__V1__Identity identity;
    json_t *userinfo;  // owned, or NULL
    bool may_ask;      // the UserInfo endpoint may still be asked
    // For a JWT of one of jwt-other-issuers: copies, because a reload may remove the entry.
    char other_issuer[NL_ISSUER_URL_MAX + 1], other_groups_claim[NL_JWT_TEXT];
};

static bool is_of_other_issuer(const struct person *person) {
    return person->other_issuer[0] != '\0';
}

static void free_person(void *kept) {
    json_decref(((struct person *)kept)->userinfo);
    free(kept);
}

// Returns the operation that continues the login after a read, or NULL after failing the call.
static struct nl_control_op *continue_in_new_operation(struct nl_control_op *read) {
    struct nl_control_op *op = nl_control_op_again(read);
    if (op != NULL) {
        op->kept = read->kept;
        op->drop = free_person;
        read->kept = NULL;
    }
    return op;
}

// The groups of an ID token that have a mapping. The names point into the state.
struct groups {
    const struct nl_state *state;
    const struct person *person;
    char *names[GROUPS_MAX];
    size_t count;
};

static void add_mapped_group(void *user, const char *name) {
    struct groups *groups = user;
    char qualified[NL_STATE_USER_NAME_MAX + 1];
    // Each issuer can reach only its own mappings.
    if (is_of_other_issuer(groups->person)) {
        if (!nl_name_with_issuer(groups->person->other_issuer, name, qualified, sizeof qualified)) {
            return;
        }
        name = qualified;
    } else if (nl_name_issuer_len(name) > 0 || strlen(name) >= sizeof qualified) {
        return;
    }
    const Nodelink__V1__AccessRecord *record =
        nl_state_access(groups->state, NL_ACCESS_MAPPING, name);
    for (size_t i = 0; record != NULL && i < groups->count; i++) {
        if (groups->names[i] == record->mapping->group) {
            return;
        }
    }
    if (record != NULL && groups->count < GROUPS_MAX) {
        groups->names[groups->count++] = record->mapping->group;
    }
}

static enum nl_jwt_groups find_mapped_groups(const struct nl_control_op *op, struct groups *ret) {
    const Nodelink__V1__ExchangeIdTokenRequest *request = (const void *)op->request;
    const struct person *person = ret->person;
    const char *claim = op->control->server->settings->jwt_groups_claim;
    if (is_of_other_issuer(person)) {
        claim = person->other_groups_claim;
        if (claim[0] == '\0') {
            return NL_JWT_GROUPS_ABSENT;
        }
        return nl_jwt_job_groups(request->id_token, claim, add_mapped_group, ret);
    }
    return nl_jwt_groups(request->id_token, person->userinfo, claim, add_mapped_group, ret);
}

// Derives the user token's id from the ID token. The hash omits the signature, because an ECDSA
// signature has two valid forms, which would give one ID token two ids.
static void derive_token_id(const char *id_token, char ret[NL_USER_TOKEN_PART]) {
    uint8_t hash[NL_SHA256_LEN];
    nl_sha256_of(id_token, (size_t)(strrchr(id_token, '.') - id_token), hash);
    nl_hex_encode(hash, NL_USER_TOKEN_PART / 2, ret);
}

// A JWT of one of jwt-other-issuers works any number of times in place of a token, so each command
// of a pipeline may also exchange it. The id therefore depends on the new token's secret.
static void derive_pipeline_token_id(const Nodelink__V1__ExchangeIdTokenRequest *request,
                                     char ret[NL_USER_TOKEN_PART]) {
    uint8_t parts[2][NL_SHA256_LEN], hash[NL_SHA256_LEN];
    nl_sha256_of(request->id_token, strlen(request->id_token), parts[0]);
    nl_sha256_of(request->token_sha256.data, request->token_sha256.len, parts[1]);
    nl_sha256_of(parts, sizeof parts, hash);
    nl_hex_encode(hash, NL_USER_TOKEN_PART / 2, ret);
}

static void explain_no_role(const struct nl_control_op *op, char why[WHY_SIZE]) {
    const Nodelink__V1__ExchangeIdTokenRequest *request = (const void *)op->request;
    const char *claim = op->control->server->settings->jwt_groups_claim;
    const struct person *person = op->kept;
    const char *problem = NULL;
    if (person->other_groups_claim[0] != '\0') {
        problem = nl_ci_claim_problem(request->id_token, person->other_groups_claim, op->who.user);
    }
    if (problem != NULL) {
        nl_text_format(why, WHY_SIZE, "%s", problem);
    } else if (is_of_other_issuer(person)) {
        snprintf(
            why, WHY_SIZE,
            "user %s has no role. Ask an administrator to add the user (nodelink user add), or "
            "to set the issuer's groups-claim and map a group (nodelink role map '%s#GROUP')",
            op->who.user, person->other_issuer);
    } else if (nl_jwt_groups(request->id_token, person->userinfo, claim, NULL, NULL) ==
               NL_JWT_GROUPS_ABSENT) {
        nl_text_format(
            why, WHY_SIZE,
            "user %s has no role: the provider sent no claim '%.100s' with groups. Ask an "
            "administrator to add you to a group, or to check jwt-groups-claim and jwt-scopes",
            op->who.user, claim);
    } else {
        snprintf(why, WHY_SIZE,
                 "user %s has no role: none of the user's groups is mapped to one. Ask an "
                 "administrator (nodelink role map)",
                 op->who.user);
    }
}

static void on_login_written(struct nl_control_op *op, struct nl_outcome outcome,
                             Nodelink__V1__ReplyHeader *header) {
    (void)header;
    if (outcome.code == NL_OUTCOME_OK || outcome.code == NL_OUTCOME_EXISTED) {
        nl_login_reply(op, outcome.value);
    } else if (outcome.code == NL_OUTCOME_DENIED) {
        char why[WHY_SIZE];
        explain_no_role(op, why);
        nl_control_fail(op->call, NL_RPC_PERMISSION_DENIED, "%s", why);
    } else if (outcome.code == NL_OUTCOME_BAD_TOKEN) {
        nl_control_fail(op->call, NL_RPC_PERMISSION_DENIED,
                        "the identity of user %s changed during the login; log in again",
                        op->who.user);
    } else if (outcome.code == NL_OUTCOME_CONFLICT) {
        nl_control_fail(op->call, NL_RPC_UNAUTHENTICATED,
                        "the ID token was already used for a login; log in again");
    } else if (outcome.code == NL_OUTCOME_LIMIT && outcome.value != 0) {
        nl_control_fail(op->call, NL_RPC_FAILED_PRECONDITION,
                        "failed: user %s is in more than %u mapped groups, or would have more than "
                        "%u roles. Ask an administrator to combine some",
                        op->who.user, NL_STATE_USER_GROUPS_MAX, NL_STATE_USER_ROLES_MAX);
    } else {
        nl_login_failed(op, outcome);
    }
}

static void propose_sso_login(struct nl_control_op *op, struct groups *groups) {
    const Nodelink__V1__ExchangeIdTokenRequest *request = (const void *)op->request;
    Nodelink__V1__SsoLogin m = NODELINK__V1__SSO_LOGIN__INIT;
    qsort(groups->names, groups->count, sizeof *groups->names, nl_text_compare);
    struct person *person = op->kept;
    if (person->jwt.subject[0] != '\0') {
        m.identity = &person->identity;
    }
    m.user = op->who.user;
    m.n_groups = groups->count;
    m.groups = groups->names;
    m.new_user_id = nl_control_new_user_id();
    m.id = op->who.token;
    m.token_sha256 = request->token_sha256;
    m.token_name = request->token_name;
    m.valid_ms = op->control->server->settings->jwt_login_lifetime_ms;
    Nodelink__V1__Command command = nl_control_command(&m.base);
    op->what = "the login";
    op->write_done = on_login_written;
    nl_control_write(op, &command);
}

// Refuses the login on this node only. Anyone with an account at the provider can reach this point,
// so a refusal that changes no user is not written to the Raft log.
static void refuse_without_raft_write(struct nl_control_op *op, const char *why) {
    struct nl_server *server = op->control->server;
    op->who.token[0] = '\0';
    nl_figures_reject(&server->figures, NL_REJECT_DENIED);
    nl_audit_note(
        nl_auth_audit(server->auth),
        &(struct nl_audit_entry){.who = &op->who,
                                 .peer = nl_rpc_call_peer(op->call),
                                 .request_id = nl_control_request_id(op->call),
                                 .verb = "login",
                                 .command = "ExchangeIdToken",
                                 .why = why,
                                 .index = nl_state_index(nl_cluster_state(server->cluster))});
    nl_control_fail(op->call, NL_RPC_PERMISSION_DENIED, "%s", why);
}

static void refuse_identity_mismatch(struct nl_control_op *op) {
    const struct person *person = op->kept;
    char why[WHY_SIZE];
    snprintf(why, sizeof why,
             "user %s is linked to another identity than yours (subject '%s'). Ask an "
             "administrator to run nodelink user link if the account is yours, or nodelink user "
             "remove if its owner has left",
             op->who.user, person->jwt.subject);
    refuse_without_raft_write(op, why);
}

static void on_up_to_date(struct nl_control_op *read, Nodelink__V1__ReplyHeader *header);

// Continues with the claims of the ID token, and with `userinfo` unless it is NULL.
static void on_claims(struct nl_control_op *op, json_t *userinfo) {
    const Nodelink__V1__ExchangeIdTokenRequest *request = (const void *)op->request;
    struct person *person = op->kept;
    char id[NL_USER_TOKEN_PART];
    person->userinfo = userinfo;
    const char *why =
        nl_jwt_complete(&person->jwt, userinfo, op->control->server->settings->jwt_claim);
    if (why != NULL) {
        nl_login_refuse(op, "", why);
        return;
    }
    if (is_of_other_issuer(person)) {
        derive_pipeline_token_id(request, id);
    } else {
        derive_token_id(request->id_token, id);
    }
    nl_login_identify(op, person->jwt.user, id);
    op->has_own_credential = true;
    nl_control_read(op, NULL, on_up_to_date);
}

// Requests the user's claims from the provider's UserInfo endpoint. Does nothing if `op` is NULL.
static void request_userinfo(struct nl_control_op *op) {
    if (op != NULL) {
        const Nodelink__V1__ExchangeIdTokenRequest *request = (const void *)op->request;
        ((struct person *)op->kept)->may_ask = false;
        nl_login_userinfo(op, request->access_token, on_claims);
    }
}

// Runs after this node has caught up, so it knows all users and mappings that existed when the
// request arrived.
static void on_up_to_date(struct nl_control_op *read, Nodelink__V1__ReplyHeader *header) {
    const struct nl_server *server = read->control->server;
    const struct person *person = read->kept;
    struct groups groups = {.state = nl_cluster_state(server->cluster), .person = person};
    bool ambiguous = false;
    (void)header;
    const Nodelink__V1__User *user = nl_state_linked_user(groups.state, &person->identity);
    if (user == NULL) {
        user = nl_state_find_user(groups.state, person->jwt.user, &ambiguous);
    }
    enum nl_jwt_groups found = find_mapped_groups(read, &groups);
    const char *reserved = nl_auth_name_problem(person->jwt.user, user, &person->identity);
    if (user != NULL) {
        snprintf(read->who.user, sizeof read->who.user, "%s", user->name);
    }
    if (ambiguous) {
        refuse_without_raft_write(
            read,
            "the ID token matches several users whose names differ only in case; ask "
            "an administrator to remove all but one");
    } else if (reserved != NULL) {
        refuse_without_raft_write(read, reserved);
    } else if (!nl_user_accepts(user, &person->identity)) {
        refuse_identity_mismatch(read);
    } else if (found == NL_JWT_GROUPS_ABSENT && (user == NULL || user->sso) && person->may_ask) {
        request_userinfo(continue_in_new_operation(read));
    } else if (found == NL_JWT_GROUPS_ELSEWHERE && (user == NULL || user->sso)) {
        refuse_without_raft_write(
            read,
            "the identity provider left the groups out of the ID token, because the "
            "user is in too many. Ask an administrator to send only the groups that "
            "are assigned to this application");
    } else if (groups.count == 0 && (user == NULL || user->n_roles == 0)) {
        char why[WHY_SIZE];
        explain_no_role(read, why);
        refuse_without_raft_write(read, why);
    } else {
        struct nl_control_op *op = continue_in_new_operation(read);
        if (op != NULL) {
            propose_sso_login(op, &groups);
        }
    }
}

// `other` is the token's entry in jwt-other-issuers, or NULL for the single sign-on provider.
static void on_id_token_verified(struct nl_control_op *op, const struct nl_jwt *jwt,
                                 const struct nl_issuer_entry *other) {
    const Nodelink__V1__ExchangeIdTokenRequest *request = (const void *)op->request;
    struct person *person = malloc(sizeof *person);
    if (person == NULL) {
        nl_control_op_fail(op, NL_RPC_RESOURCE_EXHAUSTED, "failed: this node is out of memory");
        return;
    }
    *person = (struct person){.jwt = *jwt, .identity = NODELINK__V1__IDENTITY__INIT};
    person->identity.issuer = op->control->server->settings->jwt_issuer;
    person->identity.subject = person->jwt.subject;
    person->may_ask = request->access_token[0] != '\0' && jwt->subject[0] != '\0';
    if (other != NULL) {
        snprintf(person->other_issuer, sizeof person->other_issuer, "%s", other->url);
        snprintf(person->other_groups_claim, sizeof person->other_groups_claim, "%s",
                 nl_message_text(other->groups_claim));
        person->identity.issuer = person->other_issuer;
        person->may_ask = false;
    }
    op->kept = person;
    op->drop = free_person;
    nl_rpc_call_known(op->call);
    if (jwt->user[0] == '\0' && person->may_ask) {
        request_userinfo(op);
    } else {
        on_claims(op, NULL);
    }
}

static const char *check_id_token(const struct nl_control_op *op, struct nl_jwt *ret) {
    const Nodelink__V1__ExchangeIdTokenRequest *request = (const void *)op->request;
    const struct nl_server *server = op->control->server;
    const struct nl_settings *s = server->settings;
    const char *client = request->code != NULL ? nl_login_web_client(s) : s->jwt_client_id;
    return nl_jwks_check_id_token(nl_auth_provider_keys(server->auth), s, client, request->id_token,
                                  nl_auth_now_ms(server), ret);
}

static void handle_verdict(struct nl_control_op *op, const char *why, const struct nl_jwt *jwt,
                           const struct nl_issuer_entry *other) {
    const Nodelink__V1__ExchangeIdTokenRequest *request = (const void *)op->request;
    if (nl_jwks_cannot_tell(why)) {
        // UNAVAILABLE would make the web UI repeat the request with a code that is already used.
        nl_control_op_fail(
            op, request->code != NULL ? NL_RPC_FAILED_PRECONDITION : NL_RPC_UNAVAILABLE, "%s", why);
    } else if (why != NULL) {
        nl_login_refuse(op, "", why);
    } else if (request->code != NULL && !nl_login_code_matches(request)) {
        nl_login_refuse(op, "", "the ID token belongs to another login (wrong nonce)");
    } else {
        on_id_token_verified(op, jwt, other);
    }
}

static void verify_with_fresh_keys(struct nl_control_op *op) {
    struct nl_jwt jwt;
    handle_verdict(op, check_id_token(op, &jwt), &jwt, NULL);
}

void nl_login_verify(struct nl_control_op *op) {
    const Nodelink__V1__ExchangeIdTokenRequest *request = (const void *)op->request;
    struct nl_jwt jwt;
    const char *why = check_id_token(op, &jwt);
    // With a code, the token came from the provider itself, so a stranger cannot cause downloads.
    if (request->code != NULL && (nl_jwks_cannot_tell(why) || nl_jwt_needs_other_keys(why))) {
        nl_login_await_keys(op, verify_with_fresh_keys);
    } else {
        handle_verdict(op, why, &jwt, NULL);
    }
}

// Returns false, and does nothing, if the request is meant for the single sign-on provider.
static bool verify_for_other_issuer(struct nl_control_op *op) {
    const Nodelink__V1__ExchangeIdTokenRequest *request = (const void *)op->request;
    const struct nl_server *server = op->control->server;
    struct nl_jwks *keys = nl_auth_provider_keys(server->auth);
    const char *issuer;
    struct nl_jwt jwt;
    bool foreign;
    const struct nl_issuer_entry *other =
        nl_jwks_other_issuer(keys, server->settings, request->id_token, &foreign);
    if (request->code != NULL || (other == NULL && !foreign)) {
        return false;
    }
    const char *why = nl_jwks_check(keys, server->settings, request->id_token,
                                    nl_auth_now_ms(server), &jwt, &issuer);
    handle_verdict(op, why, &jwt, other);
    return true;
}

void nl_login_exchange(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    const Nodelink__V1__ExchangeIdTokenRequest *request = (const void *)message;
    struct nl_control_op *op = nl_control_op_new(user, call, message);
    if (op == NULL || verify_for_other_issuer(op) || !nl_login_has_provider(op)) {
        return;
    }
    if (request->code != NULL) {
        nl_login_fetch_tokens(op);
    } else {
        nl_login_verify(op);
    }
}
