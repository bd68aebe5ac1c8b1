#include "tools/client/renewal.h"

#include <nodelink/v1/control.pb-c.h>
#include <nodelink/v1/login.pb-c.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/secret.h"
#include "common/base/text.h"
#include "common/json/jwt_parts.h"
#include "common/proto/command_tokens.h"
#include "common/proto/messages.h"
#include "common/proto/users.h"
#include "common/term/escape.h"
#include "tools/client/github_token.h"
#include "tools/client/internal.h"

enum {
    // A refused JWT is replaced only if it has less time left than this, which allows for a slow
    // clock. Any other JWT was refused for a reason that a new one does not fix.
    EXPIRING_MS = 120000,
    // Ends the renewals if the nodes refuse every new token, for example because of a wrong clock.
    RENEWALS_MAX = 4,
    RENEWALS_WINDOW_MS = 60000,
    // The exchange starts when this much of the JWT's lifetime is left, so that an outage of the
    // cluster does not prevent it. A short command ends before the minimum delay.
    EXCHANGE_AHEAD_MS = 180000,
    EXCHANGE_DELAY_MS = 1000,
    EXCHANGE_PAUSE_MS = 1000,    // after a failure, so that parallel calls do not each repeat it
    GITHUB_PAUSE_MS_MAX = 8000,  // the pauses add up to 15 seconds
    LOGOUT_MS = 3000,
};

struct nl_renewal {
    uv_timer_t timer;  // starts the exchange; closed last, then this is freed
    struct nl_client *client;
    json_t *claims;  // of the latest JWT; owned
    char *jwt;       // the first JWT, or the latest one that was exchanged; owned
    uint64_t window_start_ms;
    unsigned renewals;  // since window_start_ms

    Nodelink__V1__WhoAmIRequest who;
    Nodelink__V1__ExchangeIdTokenRequest exchange;
    char secret[27];
    uint8_t secret_sha256[NL_SHA256_LEN];
    uint32_t session_version;        // the token_version of the exchanged token; 0: there is none
    bool identified;                 // the JWT is known to be from one of the other issuers
    struct nl_client_error failure;  // of the latest exchange for roles; code OK: there is none
    uint64_t failed_ms;
    bool has_lost_token;  // the latest exchanged token was refused, and has no successor
    bool keeps_token;
    bool stopping;
};

// ---- the client's token ------------------------------------------------------

static const char *current_token(const struct nl_client *client) {
    return client->authorization + strlen("Bearer ");
}

// Returns false if the token is not new, or memory runs out.
static bool replace_token(struct nl_client *client, const char *token) {
    struct nl_rpc_metadata *entry = client->metadata;
    char *value = NULL;
    if (strcmp(token, current_token(client)) == 0 || asprintf(&value, "Bearer %s", token) < 0) {
        return false;
    }
    while (entry->value != client->authorization) {
        entry++;
    }
    nl_free_secret(client->authorization);
    entry->value = client->authorization = value;
    client->token_version++;
    return true;
}

static void warn(const char *what, const char *why) {
    fprintf(stderr, "nodelink: %s: ", what);
    nl_print_escaped(stderr, why, 0);
    fputc('\n', stderr);
}

// Returns how long the JWT remains valid by this machine's clock.
static uint64_t remaining_ms(const json_t *claims) {
    double ms = json_number_value(json_object_get(claims, "exp")) * 1000;
    ms -= (double)nl_clock_wall_ms();
    if (ms > (double)UINT32_MAX) {
        return UINT32_MAX;
    }
    return ms > 0 ? (uint64_t)ms : 0;
}

// ---- after a refusal ---------------------------------------------------------

static bool reread_token_file(struct nl_client *client) {
    const char *file = client->target->token_file;
    char *token = NULL;
    struct stat st;  // a pipe cannot be read twice
    if (file == NULL || stat(file, &st) != 0 || !S_ISREG(st.st_mode) ||
        nl_client_read_token(file, &token) != NL_OK) {
        return false;
    }
    // After a renewal, a file that still has the first token has nothing newer to offer.
    bool stale = client->renewal != NULL && strcmp(token, client->target->token) == 0;
    bool replaced = !stale && replace_token(client, token);
    free(token);
    return replaced;
}

static bool count_renewal(struct nl_renewal *r) {
    uint64_t now_ms = nl_clock_mono_ms();
    if (r->renewals == 0 || now_ms - r->window_start_ms >= RENEWALS_WINDOW_MS) {
        r->window_start_ms = now_ms;
        r->renewals = 0;
    }
    return ++r->renewals <= RENEWALS_MAX;
}

static bool has_same_claim(const json_t *a, const json_t *b, const char *name) {
    return json_equal(json_object_get(a, name), json_object_get(b, name));
}

// The job may use a JWT from elsewhere. The runner's token replaces it only if it has the same
// identity, so that a command never continues as another user.
static void renew_at_github(struct nl_renewal *r) {
    const json_t *aud = json_object_get(r->claims, "aud");
    const char *audience =
        json_string_value(json_array_size(aud) == 1 ? json_array_get(aud, 0) : aud);
    char why[NL_GITHUB_WHY];
    if (audience == NULL || remaining_ms(r->claims) >= EXPIRING_MS || !count_renewal(r)) {
        return;
    }
    char *token = nl_github_token(audience, why);
    for (unsigned pause_ms = 1000; token == NULL && pause_ms <= GITHUB_PAUSE_MS_MAX;
         pause_ms *= 2) {
        uv_sleep(pause_ms);  // no request can succeed without a token
        token = nl_github_token(audience, why);
    }
    uv_update_time(&r->client->loop);
    if (token == NULL) {
        r->renewals = RENEWALS_MAX;
        warn("the token could not be renewed", why);
        return;
    }
    json_t *claims = nl_jwt_unverified_claims(token);
    if (has_same_claim(claims, r->claims, "iss") && has_same_claim(claims, r->claims, "sub") &&
        replace_token(r->client, token)) {
        json_decref(r->claims);
        r->claims = json_incref(claims);
    }
    json_decref(claims);
    nl_free_secret(token);
}

static bool uses_exchanged_token(const struct nl_client *client) {
    const struct nl_renewal *r = client->renewal;
    return r != NULL && r->session_version != 0 && r->session_version == client->token_version;
}

// ---- the exchange for roles from groups ----------------------------------------

// Each exchange has its own secret, because a repeated one would return the same token.
static void prepare_exchange(struct nl_renewal *r, const char *name) {
    nodelink__v1__exchange_id_token_request__init(&r->exchange);
    nl_random_id(r->secret);
    nl_sha256_of(r->secret, strlen(r->secret), r->secret_sha256);
    r->exchange.id_token = r->jwt;
    r->exchange.token_sha256 = (ProtobufCBinaryData){NL_SHA256_LEN, r->secret_sha256};
    r->exchange.token_name = nl_message_text(name);
}

static void use_exchanged_token(struct nl_renewal *r, const ProtobufCMessage *message) {
    const Nodelink__V1__LoginReply *reply = (const void *)message;
    char token[128];
    snprintf(token, sizeof token, "nlu_%s_%s", reply->token_id, r->secret);
    if (replace_token(r->client, token)) {
        r->session_version = r->client->token_version;
        r->has_lost_token = false;
    }
    explicit_bzero(token, sizeof token);
}

// The node reports no reason code for this refusal.
bool nl_renewal_is_requested(const char *message) {
    return strstr(message, "the token is valid") != NULL &&
           strstr(message, "run nodelink login") != NULL;
}

// The exchange of such a JWT would be a login, which only its user may start. Google's tokens may
// name their issuer without the scheme.
static bool is_of_single_sign_on(const struct nl_renewal *r, const ProtobufCMessage *message) {
    const Nodelink__V1__GetLoginInfoReply *info = (const void *)message;
    const char *iss = json_string_value(json_object_get(r->claims, "iss"));
    if (info->provider == NULL || iss == NULL) {
        return false;
    }
    const char *host = strstr(info->provider->issuer, "://");
    return strcmp(info->provider->issuer, iss) == 0 ||
           (host != NULL && strcmp(host + strlen("://"), iss) == 0);
}

// Behind a load balancer, a call may wait at a node that is cut off. The monitor needs a token to
// notice that, so the call is repeated with timeouts that are short at first.
static bool call_without_token(struct nl_client *client, struct nl_client_call call,
                               bool is_balanced, ProtobufCMessage **ret_reply,
                               struct nl_client_error *ret_error) {
    static const uint64_t TIMEOUTS_MS[] = {1000, 1000, 1000, 2000, 2000, 4000, 10000};
    if (!is_balanced) {
        return nl_client_wait(client, &call, ret_reply, ret_error);
    }
    for (size_t i = 0; i < sizeof TIMEOUTS_MS / sizeof *TIMEOUTS_MS; i++) {
        call.timeout_ms = TIMEOUTS_MS[i];
        if (nl_client_wait(client, &call, ret_reply, ret_error)) {
            return true;
        }
        if (!nl_client_is_transient(ret_error->code) || ret_error->unreachable) {
            break;
        }
        nl_client_next(client, ret_error->address);
    }
    return false;
}

// The refused call waits for the result inside the client's loop, so this uses a second client.
static void exchange_for_roles(struct nl_renewal *r) {
    Nodelink__V1__GetLoginInfoRequest ask = NODELINK__V1__GET_LOGIN_INFO_REQUEST__INIT;
    const ProtobufCServiceDescriptor *service = &nodelink__v1__login_service__descriptor;
    const struct nl_client_call get_info = {
        .service = service, .method = "GetLoginInfo", .request = &ask.base};
    const struct nl_client_call exchange = {.service = service,
                                            .method = "ExchangeIdToken",
                                            .request = &r->exchange.base,
                                            .repeat = NL_CLIENT_IDEMPOTENT};
    struct nl_client_target target = *r->client->target;
    struct nl_client_error error = {.code = NL_RPC_INTERNAL, .text = "out of memory"};
    ProtobufCMessage *info = NULL, *reply = NULL;
    bool is_balanced =
        nl_client_may_be_balanced(r->client) && r->client->current < target.n_addresses;
    target.token = NULL;
    target.token_file = NULL;
    target.learned.path = NULL;
    if (is_balanced) {
        target.learned.addresses = NULL;  // those members are often firewalled
    }
    struct nl_client *second = nl_client_new(&target);
    bool ok = second != NULL;
    if (ok) {
        second->current = r->client->current < second->n_nodes ? r->client->current : 0;
        ok = call_without_token(second, get_info, is_balanced, &info, &error);
    }
    if (ok && !is_of_single_sign_on(r, info)) {
        prepare_exchange(r, NL_COMMAND_TOKEN_NAME);
        ok = call_without_token(second, exchange, is_balanced, &reply, &error);
    }
    nl_client_free(second);
    uv_update_time(&r->client->loop);
    r->failure = ok ? (struct nl_client_error){.code = NL_RPC_OK} : error;
    r->failed_ms = ok ? 0 : nl_clock_mono_ms();
    if (reply != NULL) {
        use_exchanged_token(r, reply);
    } else if (!ok && nl_client_is_transient(error.code)) {
        r->renewals--;  // the refused call decides how long to keep trying
    } else {
        r->renewals = RENEWALS_MAX;
    }
    nl_rpc_message_free(reply);
    nl_rpc_message_free(info);
}

// Returns false if memory runs out.
static bool remember_jwt(struct nl_renewal *r) {
    char *copy = strdup(current_token(r->client));
    if (copy == NULL) {
        return false;
    }
    nl_free_secret(r->jwt);
    r->jwt = r->exchange.id_token = copy;
    return true;
}

void nl_renewal_after_refusal(struct nl_client *client, const char *message) {
    struct nl_renewal *r = client->renewal;
    if (client->authorization == NULL || reread_token_file(client) || r == NULL) {
        return;
    }
    if (uses_exchanged_token(client)) {
        // The user's later logins may have displaced it, and the JWT may still be valid.
        replace_token(client, r->jwt);
        r->has_lost_token = true;
    } else if (nl_renewal_is_requested(message)) {
        bool pauses = r->failed_ms != 0 && nl_clock_mono_ms() < r->failed_ms + EXCHANGE_PAUSE_MS;
        if (!r->stopping && !pauses && count_renewal(r) && remember_jwt(r)) {
            exchange_for_roles(r);
        }
    } else if (nl_github_has_tokens()) {
        renew_at_github(r);
    }
}

void nl_renewal_explain(const struct nl_client *client, struct nl_client_error *error) {
    const struct nl_renewal *r = client->renewal;
    if (r == NULL || error->code != NL_RPC_UNAUTHENTICATED) {
        return;
    }
    if (nl_renewal_is_requested(error->text) && r->failure.code != NL_RPC_OK) {
        *error = r->failure;
        error->outcome = NL_CLIENT_FAILED;  // the refused call did nothing
        nl_text_format(error->text, sizeof error->text, "%s (the token could not be exchanged)",
                       r->failure.text);
    } else if (r->has_lost_token) {
        char refusal[sizeof error->text];
        memcpy(refusal, error->text, sizeof refusal);
        nl_text_format(error->text, sizeof error->text,
                       "the command's user token has expired, was revoked, or was displaced by the "
                       "limit of %d parallel commands for one subject, "
                       "and the JWT cannot replace it: %s",
                       NL_COMMAND_TOKENS_MAX, refusal);
    }
}

// ---- the exchange before the JWT expires ---------------------------------------

static void on_timer(uv_timer_t *timer);

static void handle_exchange_error(struct nl_renewal *r, const struct nl_client_error *error) {
    if (error->code == NL_RPC_CANCELLED) {
        return;
    }
    if (nl_client_is_transient(error->code)) {
        uv_timer_start(&r->timer, on_timer, EXCHANGE_DELAY_MS, 0);
    } else if (error->code != NL_RPC_UNAUTHENTICATED) {  // the command itself reports that one
        warn("the token could not be extended", error->text);
    }
}

static void on_exchanged(void *user, const struct nl_client_error *error,
                         ProtobufCMessage *message) {
    struct nl_renewal *r = user;
    if (error != NULL) {
        handle_exchange_error(r, error);
        return;
    }
    // An exchange for roles may have replaced the secret meanwhile.
    if (r->client->token_version == 0) {
        use_exchanged_token(r, message);
    }
    nl_rpc_message_free(message);
}

// Only the users of other issuers have the issuer in their name. For a JWT of the single sign-on
// provider, an exchange would be a login, which links the user to an identity.
static void on_identified(void *user, const struct nl_client_error *error,
                          ProtobufCMessage *message) {
    const Nodelink__V1__WhoAmIReply *reply = (const void *)message;
    struct nl_renewal *r = user;
    if (error != NULL) {
        handle_exchange_error(r, error);
        return;
    }
    r->identified = nl_name_issuer_len(reply->user) > 0;
    if (r->identified) {
        uv_timer_start(&r->timer, on_timer, 0, 0);
    }
    nl_rpc_message_free(message);
}

static void on_timer(uv_timer_t *timer) {
    struct nl_renewal *r = timer->data;
    const struct nl_client_call identify = {.method = "WhoAmI", .request = &r->who.base};
    const struct nl_client_call exchange = {.service = &nodelink__v1__login_service__descriptor,
                                            .method = "ExchangeIdToken",
                                            .request = &r->exchange.base,
                                            .repeat = NL_CLIENT_IDEMPOTENT};
    // If the token has changed, it was already exchanged or its file supplies new ones.
    if (r->stopping || r->client->token_version != 0) {
        return;
    }
    int rv = r->identified ? nl_client_start(r->client, &exchange, on_exchanged, r)
                           : nl_client_start(r->client, &identify, on_identified, r);
    if (rv != NL_OK) {
        uv_timer_start(&r->timer, on_timer, EXCHANGE_DELAY_MS, 0);
    }
}

static void schedule_exchange(struct nl_renewal *r) {
    uint64_t left_ms = remaining_ms(r->claims);
    nodelink__v1__who_am_irequest__init(&r->who);
    prepare_exchange(r, NL_LONG_COMMAND_TOKEN_NAME);
    left_ms = left_ms > EXCHANGE_AHEAD_MS ? left_ms - EXCHANGE_AHEAD_MS : 0;
    uv_timer_start(&r->timer, on_timer, left_ms + EXCHANGE_DELAY_MS, 0);
}

// ---- start and stop ----------------------------------------------------------

int nl_renewal_start(struct nl_client *client) {
    const char *token = client->target->token;
    json_t *claims = token != NULL ? nl_jwt_unverified_claims(token) : NULL;
    if (claims == NULL) {
        return NL_OK;
    }
    struct nl_renewal *r = calloc(1, sizeof *r);
    if (r == NULL || (r->jwt = strdup(token)) == NULL) {
        free(r);
        json_decref(claims);
        return NL_ENOMEM;
    }
    r->client = client;
    r->claims = claims;
    uv_timer_init(&client->loop, &r->timer);
    r->timer.data = r;
    client->renewal = r;
    if (!nl_github_has_tokens()) {
        schedule_exchange(r);
    }
    return NL_OK;
}

void nl_renewal_keep_token(struct nl_client *client) {
    if (client->renewal != NULL) {
        client->renewal->keeps_token = true;
    }
}

// If this fails, the token expires by itself, and nobody knows its secret.
static void log_out(struct nl_client *client) {
    Nodelink__V1__LogoutRequest request = NODELINK__V1__LOGOUT_REQUEST__INIT;
    const struct nl_client_call call = {.service = &nodelink__v1__login_service__descriptor,
                                        .method = "Logout",
                                        .request = &request.base,
                                        .repeat = NL_CLIENT_IDEMPOTENT,
                                        .timeout_ms = LOGOUT_MS,
                                        .only = nl_client_address(client)};
    struct nl_client_error error;
    ProtobufCMessage *reply = NULL;
    if (nl_client_wait(client, &call, &reply, &error)) {
        nl_rpc_message_free(reply);
    }
}

static void on_timer_closed(uv_handle_t *handle) {
    struct nl_renewal *r = handle->data;
    json_decref(r->claims);
    nl_free_secret(r->jwt);
    explicit_bzero(r->secret, sizeof r->secret);
    free(r);
}

void nl_renewal_stop(struct nl_client *client) {
    struct nl_renewal *r = client->renewal;
    if (r == NULL) {
        return;
    }
    r->stopping = true;
    nl_client_stop_requests(client);
    if (uses_exchanged_token(client) && !r->keeps_token) {
        log_out(client);
    }
    client->renewal = NULL;
    uv_close((uv_handle_t *)&r->timer, on_timer_closed);
}
