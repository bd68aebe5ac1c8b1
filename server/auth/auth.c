#include "server/auth/auth.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/expired.h"
#include "cluster/state/users.h"
#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/log.h"
#include "common/base/text.h"
#include "common/contexts/node_file.h"
#include "common/health/refused.h"
#include "common/proto/incarnation.h"
#include "common/proto/messages.h"
#include "common/proto/names.h"
#include "common/proto/users.h"
#include "common/rpc/reason.h"
#include "server/auth/auth_limit.h"
#include "server/auth/ci_identity.h"
#include "server/auth/jwks.h"

enum { TOKEN_LEN_MAX = 4096, HOST_LEN = 128, LOOK_MS = 1000, TELL_MS = 10000, USED_MS = 3600000 };

struct nl_auth {
    struct nl_server *server;
    struct nl_auth_limit *clients, *agents;
    void (*changed)(struct nl_server *server);  // see nl_auth_on_change; may be NULL
    uv_timer_t *timer;                          // owned; frees itself when it is closed
    // The time of the last periodic check for access changes, the index of the last access change
    // that it saw, and the time at which the next user token expires.
    uint64_t looked_ms, access_index, next_expiry_ms;
    struct nl_jwks *login;
    struct nl_audit *audit;  // or NULL
    struct nl_rate_limits *limits;
    char why[NL_JWT_TEXT + 200];  // the message buffer of explain_unknown_user
    bool telling;                 // a UserTokenUse proposal is in progress
    struct nl_refused_agents refused;
};

static int open_audit(struct nl_auth *auth) {
    if (auth->server->settings->data_dir == NULL) {
        return NL_OK;
    }
    auth->audit = nl_audit_new(auth->server);
    return auth->audit != NULL ? NL_OK : NL_ENOMEM;
}

struct nl_audit *nl_auth_audit(struct nl_auth *auth) {
    return auth->audit;
}

struct nl_rate_limits *nl_auth_limits(const struct nl_auth *auth) {
    return auth->limits;
}

struct nl_jwks *nl_auth_provider_keys(const struct nl_auth *auth) {
    return auth->login;
}

struct nl_auth *nl_auth_new(struct nl_server *server) {
    struct nl_auth *auth = calloc(1, sizeof *auth);
    if (auth == NULL) {
        return NULL;
    }
    auth->server = server;
    auth->clients = nl_auth_limit_new();
    auth->agents = nl_auth_limit_new();
    auth->login = nl_jwks_new();
    auth->limits = nl_rate_limits_new();
    if (auth->clients == NULL || auth->agents == NULL || auth->login == NULL ||
        auth->limits == NULL || open_audit(auth) != NL_OK) {
        nl_auth_free(auth);
        return NULL;
    }
    return auth;
}

static void on_timer_closed(uv_handle_t *handle) {
    free(handle);
}

void nl_auth_free(struct nl_auth *auth) {
    if (auth != NULL) {
        if (auth->timer != NULL) {
            uv_close((uv_handle_t *)auth->timer, on_timer_closed);
        }
        nl_audit_close(auth->audit);
        nl_jwks_free(auth->login);
        nl_rate_limits_free(auth->limits);
        nl_auth_limit_free(auth->clients);
        nl_auth_limit_free(auth->agents);
        free(auth);
    }
}

// ---- changes ---------------------------------------------------------------

static uint64_t next_token_expiry_ms(const struct nl_state *state, uint64_t now_ms) {
    const Nodelink__V1__AccessRecord *record = NULL;
    const char *after = NULL;
    uint64_t next = UINT64_MAX;
    while ((record = nl_state_access_next(state, NL_ACCESS_TOKEN, after)) != NULL) {
        uint64_t expires = record->token->expires_ms;
        after = record->token->id;
        next = expires > now_ms && expires < next ? expires : next;
    }
    return next;
}

static void on_access_check_timer(uv_timer_t *timer) {
    struct nl_auth *auth = timer->data;
    const struct nl_cluster *cluster = auth->server->cluster;
    if (cluster == NULL) {
        return;
    }
    const struct nl_state *state = nl_cluster_state(cluster);
    uint64_t now = nl_cluster_wall_ms(cluster), since = auth->looked_ms;
    uint64_t index = nl_state_access_index(state);
    bool other_keys = nl_jwks_refresh(auth->login, auth->server->settings);
    bool expired = now >= auth->next_expiry_ms || now >= nl_jwks_next_expiry_ms(auth->login, since);
    auth->looked_ms = now;
    if (other_keys || index != auth->access_index || expired) {
        auth->access_index = index;
        auth->next_expiry_ms = next_token_expiry_ms(state, now);
        auth->changed(auth->server);
    }
}

void nl_auth_on_change(struct nl_auth *auth, void (*changed)(struct nl_server *server)) {
    auth->changed = changed;
    auth->next_expiry_ms = UINT64_MAX;
    nl_jwks_refresh(auth->login, auth->server->settings);
    auth->timer = calloc(1, sizeof *auth->timer);
    if (auth->timer == NULL) {
        nl_log(NL_LOG_ERROR, "auth",
               "out of memory: open calls will not end when their token is revoked", NULL);
        return;
    }
    uv_timer_init(auth->server->loop, auth->timer);
    auth->timer->data = auth;
    uv_timer_start(auth->timer, on_access_check_timer, LOOK_MS, LOOK_MS);
    uv_unref((uv_handle_t *)auth->timer);
}

// ---- users' tokens ---------------------------------------------------------

static const char BEGIN[] = "nlu_";
enum { PART = NL_USER_TOKEN_PART - 1 };

void nl_user_token_text(const char id[NL_USER_TOKEN_PART], const char secret[NL_USER_TOKEN_PART],
                        char out[NL_USER_TOKEN_SIZE]) {
    snprintf(out, NL_USER_TOKEN_SIZE, "%s%s_%s", BEGIN, id, secret);
}

uint64_t nl_auth_now_ms(const struct nl_server *server) {
    uint64_t now_ms = nl_cluster_wall_ms(server->cluster);
    return now_ms != 0 ? now_ms : nl_clock_wall_ms();
}

static bool has_user_token_format(const char *token) {
    return strlen(token) == NL_USER_TOKEN_SIZE - 1 &&
           strncmp(token, BEGIN, sizeof BEGIN - 1) == 0 && token[sizeof BEGIN - 1 + PART] == '_';
}

// A login with a JWT of one of jwt-other-issuers lasts only while the node trusts that issuer.
static bool is_login_of_removed_issuer(const struct nl_server *server,
                                       const Nodelink__V1__UserToken *token) {
    if (token->kind != NODELINK__V1__USER_TOKEN__KIND__SSO ||
        nl_name_issuer_len(token->user) == 0 ||
        nl_jwks_trusts_issuer_of(server->auth->login, token->user)) {
        return false;
    }
    const Nodelink__V1__Identity *linked =
        nl_state_access(nl_cluster_state(server->cluster), NL_ACCESS_USER, token->user)
            ->user->identity;
    const char *provider = server->settings->jwt_issuer;
    return linked == NULL || provider == NULL || strcmp(linked->issuer, provider) != 0;
}

static enum nl_who_kind authenticate_user_token(const struct nl_server *server, const char *token,
                                                struct nl_who *ret) {
    char id[NL_USER_TOKEN_PART];
    uint8_t hash[NL_SHA256_LEN];
    if (server->cluster == NULL || !has_user_token_format(token)) {
        return NL_WHO_NOBODY;
    }
    snprintf(id, sizeof id, "%s", token + sizeof BEGIN - 1);
    const Nodelink__V1__AccessRecord *record =
        nl_state_access(nl_cluster_state(server->cluster), NL_ACCESS_TOKEN, id);
    if (strspn(id, "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ") == PART) {
        snprintf(ret->token, sizeof ret->token, "%s", id);  // the audit log names a refused token
    }
    if (record == NULL) {
        ret->why = "wrong token: it was revoked, or belongs to another cluster";
        return NL_WHO_UNSURE;
    }
    const Nodelink__V1__UserToken *known = record->token;
    nl_sha256_of(token + sizeof BEGIN + PART, PART, hash);
    if (!nl_equal_const_time(hash, known->secret_sha256.data, sizeof hash)) {
        // Another node may have just redeemed the invitation, which replaces the secret. This node
        // must catch up before it rejects the token.
        return known->kind == NODELINK__V1__USER_TOKEN__KIND__INVITATION ? NL_WHO_UNSURE
                                                                         : NL_WHO_NOBODY;
    }
    if (known->kind == NODELINK__V1__USER_TOKEN__KIND__INVITATION) {
        ret->why = "wrong token: it is an invitation; use it with nodelink login --invite";
        return NL_WHO_NOBODY;
    }
    if (known->expires_ms != 0 && known->expires_ms <= nl_auth_now_ms(server)) {
        ret->why = known->kind == NODELINK__V1__USER_TOKEN__KIND__SSO
                       ? "the token has expired; run nodelink login"
                       : "the token has expired; ask an administrator for a new one";
        return NL_WHO_NOBODY;
    }
    if (is_login_of_removed_issuer(server, known)) {
        ret->why = "the token is from a login with an issuer that is not in jwt-other-issuers";
        return NL_WHO_NOBODY;
    }
    snprintf(ret->user, sizeof ret->user, "%s", known->user);
    snprintf(ret->token, sizeof ret->token, "%s", known->id);
    return NL_WHO_USER;
}

// ---- tokens of an identity provider ----------------------------------------

const char *nl_auth_name_problem(const char *name, const Nodelink__V1__User *user,
                                 const Nodelink__V1__Identity *identity) {
    size_t len = nl_name_issuer_len(name);
    if (len == 0 ||
        (strlen(identity->issuer) == len && strncmp(name, identity->issuer, len) == 0) ||
        (user != NULL && nl_identities_match(user->identity, identity))) {
        return NULL;
    }
    return "the token is valid, but its user name has the form ISSUER#NAME, which is reserved for "
           "that issuer";
}

// Returns the error for a valid token that matches no single user. The text is valid until the next
// token is checked.
static const char *explain_unknown_user(struct nl_auth *auth, char *name, bool ambiguous) {
    for (char *c = name; *c != '\0'; c++) {
        *c = (char)(*c < ' ' || *c > '~' ? '?' : *c);
    }
    snprintf(auth->why, sizeof auth->why, "the token is valid, but %s %s", name,
             ambiguous ? "matches several users whose names differ only in case; an administrator "
                         "removes all but one (nodelink user remove)"
                       : "is not a user of this cluster; ask an administrator (nodelink user add)");
    return auth->why;
}

// Authenticates a JWT. The token only identifies the user, and the cluster's roles decide the
// user's permissions.
static enum nl_who_kind authenticate_jwt(const struct nl_server *server, const char *token,
                                         struct nl_who *ret) {
    struct nl_jwt jwt;
    const char *issuer = NULL;
    if (server->cluster == NULL) {
        return NL_WHO_NOBODY;
    }
    ret->why = nl_jwks_check(server->auth->login, server->settings, token, nl_auth_now_ms(server),
                             &jwt, &issuer);
    if (ret->why != NULL) {
        return NL_WHO_NOBODY;
    }
    bool ambiguous;
    const Nodelink__V1__User *user =
        nl_state_find_user(nl_cluster_state(server->cluster), jwt.user, &ambiguous);
    const Nodelink__V1__Identity identity = {.issuer = nl_message_text(issuer),
                                             .subject = jwt.subject};
    ret->why = nl_auth_name_problem(jwt.user, user, &identity);
    if (ret->why == NULL) {
        ret->why = nl_ci_token_problem(server, token, &jwt, user);
    }
    if (ret->why != NULL) {
        return NL_WHO_UNSURE;
    }
    if (user == NULL) {
        ret->why = explain_unknown_user(server->auth, jwt.user, ambiguous);
        return NL_WHO_UNSURE;
    }
    if (!nl_user_accepts(user, &identity)) {
        ret->why =
            "the token is valid, but its user is linked to another identity (iss, sub); ask an "
            "administrator (nodelink user link)";
        return NL_WHO_UNSURE;
    }
    // Refuse a JWT that is sent directly if the user's roles come from groups. Only a login updates
    // those roles, so the user could otherwise keep the roles of a group that they have left.
    if (user->sso) {
        ret->why = "the token is valid, but its user's roles come from groups; run nodelink login";
        return NL_WHO_UNSURE;
    }
    snprintf(ret->user, sizeof ret->user, "%s", user->name);
    return NL_WHO_USER;
}

// ---- clients ---------------------------------------------------------------

const char *nl_auth_bearer(const char *value) {
    if (value != NULL &&
        strncmp(value, NL_INCARNATION_SCHEME, strlen(NL_INCARNATION_SCHEME)) == 0) {
        return value + strlen(NL_INCARNATION_SCHEME);
    }
    if (value == NULL || strncasecmp(value, "bearer ", 7) != 0) {
        return NULL;
    }
    return value + 7 + strspn(value + 7, " ");
}

// Returns the position (from 1) of the text's hash among the configured admin token hashes, or 0 if
// none matches. All hashes are compared, so that the timing does not reveal which one matched.
static uint32_t find_admin_hash(const struct nl_settings *settings, const char *text, size_t len) {
    uint8_t hash[NL_SHA256_LEN];
    uint32_t found = 0;
    nl_sha256_of(text, len, hash);
    for (uint32_t i = 0; i < settings->n_admin_hashes; i++) {
        uint32_t same = nl_equal_const_time(hash, settings->admin_hashes[i], sizeof hash) ? 1 : 0;
        found |= same * (i + 1);
    }
    return found;
}

static uint32_t find_admin_token(const struct nl_settings *settings, const char *token) {
    char line[TOKEN_LEN_MAX + 1];
    size_t len = strlen(token);
    uint32_t found = len <= TOKEN_LEN_MAX ? find_admin_hash(settings, token, len) : 0;
    if (len > TOKEN_LEN_MAX || found != 0) {
        return found;
    }
    // Also try with a trailing newline, because configured hashes are often made with `echo`.
    memcpy(line, token, len + 1);
    line[len] = '\n';
    found = find_admin_hash(settings, line, len + 1);
    explicit_bzero(line, sizeof line);
    return found;
}

void nl_auth_who(const struct nl_server *server, const char *token, struct nl_who *ret) {
    *ret = (struct nl_who){.kind = NL_WHO_NOBODY};
    if (token != NULL) {
        ret->kind = strchr(token, '.') != NULL ? authenticate_jwt(server, token, ret)
                                               : authenticate_user_token(server, token, ret);
    }
    // A personal token never counts as an admin token, even if its hash is in the configuration.
    // Otherwise it would keep working after its user was removed.
    if (token != NULL && ret->kind != NL_WHO_USER && !nl_token_is_personal(token)) {
        ret->of_settings = find_admin_token(server->settings, token);
        if (ret->of_settings != 0) {
            ret->token[0] = '\0';
        }
        ret->kind = ret->of_settings != 0 ? NL_WHO_SETTINGS : ret->kind;
    }
}

void nl_auth_caller(const struct nl_server *server, const struct nl_rpc_call *call,
                    struct nl_who *ret) {
    const char *value = nl_rpc_call_metadata(call, NL_METADATA_AUTHORIZATION);
    if (value == NULL) {
        *ret = (struct nl_who){.kind = NL_WHO_NODE};
    } else {
        nl_auth_who(server, nl_auth_bearer(value), ret);
    }
}

static void on_token_use_recorded(void *user, int result, struct nl_outcome outcome, uint64_t index,
                                  uint64_t term) {
    (void)result;
    (void)outcome;
    (void)index;
    (void)term;
    ((struct nl_auth *)user)->telling = false;
}

// Records in the Raft log that a token was used. Only one such proposal runs at a time. A use that
// is skipped for that reason is recorded when the token is next used.
void nl_auth_used(struct nl_server *server, const struct nl_who *who) {
    const Nodelink__V1__AccessRecord *record =
        who->token[0] != '\0'
            ? nl_state_access(nl_cluster_state(server->cluster), NL_ACCESS_TOKEN, who->token)
            : NULL;
    if (record == NULL || server->auth->telling ||
        nl_cluster_wall_ms(server->cluster) < record->token->used_ms + USED_MS) {
        return;
    }
    Nodelink__V1__UserTokenUse m = NODELINK__V1__USER_TOKEN_USE__INIT;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    m.id = record->token->id;
    command.body_case = NODELINK__V1__COMMAND__BODY_USER_TOKEN_USE;
    command.user_token_use = &m;
    server->auth->telling = nl_cluster_propose(server->cluster, &command, TELL_MS,
                                               on_token_use_recorded, server->auth) == NL_OK;
}

// Counts and logs a rejected client, and returns `why`. Only the logging is rate-limited, so
// failures never lock out other clients behind the same address.
static const char *log_rejected_client(struct nl_server *server, const char *peer,
                                       const char *method, const char *why) {
    char host[HOST_LEN];
    bool shut = false;
    nl_figures_reject(&server->figures, NL_REJECT_UNAUTHENTICATED);
    nl_auth_peer_host(peer, host, sizeof host);
    if (nl_auth_limit_failed(server->auth->clients, host, nl_clock_mono_ms(), &shut)) {
        nl_log(NL_LOG_WARN, "auth", "client refused", "peer", peer, "method", method, "why", why,
               shut ? "note" : NULL, "further ones are not logged for a while", NULL);
    }
    return why;
}

static void audit_failed_login(const struct nl_auth *auth, struct nl_audit_entry entry) {
    const struct nl_cluster *cluster = auth->server->cluster;
    entry.verb = "login";
    entry.index = cluster != NULL ? nl_state_index(nl_cluster_state(cluster)) : 0;
    nl_audit_note(auth->audit, &entry);
}

const char *nl_auth_client_unknown(struct nl_server *server, const struct nl_who *who,
                                   const char *peer, const char *method) {
    const char *why = who->why != NULL ? who->why : "wrong token";
    const char *name = strstr(method, "Service/");
    if (nl_ci_needs_exchange(why)) {
        return why;
    }
    audit_failed_login(server->auth, (struct nl_audit_entry){
                                         .actor = "unknown",
                                         .token = who->token,
                                         .peer = peer,
                                         .command = name != NULL ? strchr(name, '/') + 1 : method,
                                         .short_command = true,
                                         .why = why});
    return log_rejected_client(server, peer, method, why);
}

const char *nl_auth_client_token(struct nl_server *server, const char *token, const char *peer,
                                 const char *method, struct nl_who *ret_who) {
    nl_auth_who(server, token, ret_who);
    if (ret_who->kind >= NL_WHO_UNSURE) {
        return NULL;
    }
    if (nl_jwks_cannot_tell(ret_who->why)) {
        return ret_who->why;  // this node is at fault, so do not count a client failure
    }
    if (token == NULL) {
        log_rejected_client(server, peer, method, "no token");
        return "no token: send authorization: Bearer TOKEN";
    }
    return nl_auth_client_unknown(server, ret_who, peer, method);
}

bool nl_auth_client(struct nl_rpc_call *call, struct nl_server *server, bool *ret_unsure) {
    const char *token = nl_auth_bearer(nl_rpc_call_metadata(call, NL_METADATA_AUTHORIZATION));
    struct nl_who who;
    const char *why =
        nl_auth_client_token(server, token, nl_rpc_call_peer(call), nl_rpc_call_method(call), &who);
    if (why != NULL) {
        nl_rpc_call_set_reason(call, token == NULL ? NL_RPC_REASON_NO_TOKEN : NL_RPC_REASON_OTHER);
        nl_rpc_call_finish(
            call, nl_jwks_cannot_tell(why) ? NL_RPC_UNAVAILABLE : NL_RPC_UNAUTHENTICATED, why);
        return false;
    }
    *ret_unsure = who.kind == NL_WHO_UNSURE;
    if (!*ret_unsure) {
        nl_rpc_call_known(call);
    }
    return true;
}

bool nl_auth_token_may_stay(const struct nl_server *server, const char *token) {
    struct nl_who who;
    nl_auth_who(server, token, &who);
    return who.kind > NL_WHO_UNSURE;
}

bool nl_auth_client_may_stay(const struct nl_server *server, const struct nl_rpc_call *call) {
    const char *value = nl_rpc_call_metadata(call, NL_METADATA_AUTHORIZATION);
    return value == NULL || nl_auth_token_may_stay(server, nl_auth_bearer(value));
}

// ---- agents ----------------------------------------------------------------

enum { CATCH_UP_MS = 3000 };

bool nl_auth_agent_token_ok(const struct nl_state *state, const char *agent_id,
                            const uint8_t token_sha256[32]) {
    const struct nl_agent *agent = nl_state_agent(state, agent_id);
    bool ok = false;
    for (uint32_t i = 0; agent != NULL && i < agent->tokens; i++) {
        ok |= nl_equal_const_time(agent->token_sha256[i], token_sha256, NL_SHA256_LEN);
    }
    return ok;
}

static void make_lockout_key(struct nl_rpc_call *call, const char *agent_id, char *out,
                             size_t size) {
    char host[HOST_LEN];
    nl_auth_peer_host(nl_rpc_call_peer(call), host, sizeof host);
    snprintf(out, size, "%s %.128s", host, agent_id);
}

bool nl_auth_agent_allowed(struct nl_auth *auth, struct nl_rpc_call *call, const char *agent_id) {
    char key[HOST_LEN + 160];
    make_lockout_key(call, agent_id, key, sizeof key);
    return nl_auth_limit_allows(auth->agents, key, nl_clock_mono_ms());
}

bool nl_auth_agent_known(const struct nl_server *server, const char *agent_id,
                         const uint8_t token_sha256[32]) {
    const struct nl_state *state = nl_cluster_state(server->cluster);
    return nl_auth_agent_token_ok(state, agent_id, token_sha256) ||
           nl_state_may_return(state, agent_id, token_sha256, nl_cluster_wall_ms(server->cluster));
}

// Others may send wrong tokens in an agent's name, from its address if a proxy is in between. A
// valid token is therefore never locked out.
static bool is_locked_out(const struct nl_server *server, struct nl_rpc_call *call) {
    const char *agent_id = nl_rpc_call_metadata(call, NL_METADATA_AGENT_ID);
    const char *token = nl_rpc_call_metadata(call, NL_METADATA_AGENT_TOKEN);
    uint8_t hash[NL_SHA256_LEN];
    if (agent_id == NULL || token == NULL || !nl_text_id_ok(agent_id) ||
        nl_auth_agent_allowed(server->auth, call, agent_id)) {
        return false;
    }
    nl_sha256_of(token, strlen(token), hash);
    return !nl_auth_agent_known(server, agent_id, hash);
}

static void refuse_locked_out(struct nl_server *server, void *call, int result) {
    if (result != NL_OK) {
        nl_rpc_call_finish(call, NL_RPC_UNAVAILABLE, nl_catch_up_failure(result));
    } else if (is_locked_out(server, call)) {
        nl_figures_reject(&server->figures, NL_REJECT_AGENT_LOCKED_OUT);
        nl_rpc_call_finish(call, NL_RPC_UNAUTHENTICATED, NL_AUTH_LOCKED_OUT);
    } else {
        nl_rpc_call_finish(call, NL_RPC_UNAVAILABLE,
                           "this node could not check the token yet; try again");
    }
    nl_rpc_call_unref(call);
}

bool nl_auth_check_lockout(struct nl_server *server, struct nl_rpc_call *call) {
    if (!is_locked_out(server, call)) {
        return true;
    }
    nl_rpc_call_ref(call);
    int rv =
        nl_catch_up(server, nl_rpc_call_reads_ahead(call), CATCH_UP_MS, refuse_locked_out, call);
    if (rv != NL_OK) {
        refuse_locked_out(server, call, rv);
    }
    return false;
}

void nl_auth_agent_failed(struct nl_auth *auth, struct nl_rpc_call *call, const char *agent_id,
                          const char *why) {
    char key[HOST_LEN + 160];
    bool shut = false;
    audit_failed_login(auth,
                       (struct nl_audit_entry){.actor = "host",
                                               .agent = nl_text_id_ok(agent_id) ? agent_id : NULL,
                                               .peer = nl_rpc_call_peer(call),
                                               .why = why});
    make_lockout_key(call, agent_id, key, sizeof key);
    if (nl_auth_limit_failed(auth->agents, key, nl_clock_mono_ms(), &shut)) {
        nl_log(NL_LOG_WARN, "auth", "agent refused", "peer", nl_rpc_call_peer(call), "agent",
               nl_text_id_ok(agent_id) ? agent_id : "(none)", "why", why, shut ? "note" : NULL,
               "further attempts are refused unchecked for a while", NULL);
    }
}

void nl_auth_note_refusal(struct nl_server *server, struct nl_rpc_call *call, const char *cause) {
    const char *agent_id = nl_rpc_call_metadata(call, NL_METADATA_AGENT_ID);
    char host[HOST_LEN];
    if (agent_id == NULL || server->cluster == NULL) {
        return;
    }
    nl_auth_peer_host(nl_rpc_call_peer(call), host, sizeof host);
    nl_refused_agents_add(&server->auth->refused, nl_cluster_state(server->cluster), agent_id, host,
                          cause, nl_clock_mono_ms());
}

void nl_auth_agent_refused(struct nl_auth *auth, struct nl_rpc_call *call, const char *agent_id) {
    nl_auth_agent_failed(auth, call, agent_id, "wrong id or token");
    nl_auth_note_refusal(auth->server, call, NL_REFUSED_WRONG_TOKEN);
}

const struct nl_refused_agents *nl_auth_refused_agents(const struct nl_auth *auth) {
    return &auth->refused;
}
