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
#include "common/json/jwt_parts.h"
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
    GITHUB_PAUSE_MS_MAX = 8000,  // the pauses add up to 15 seconds
    LOGOUT_MS = 3000,
};

struct nl_renewal {
    uv_timer_t timer;  // starts the exchange; closed last, then this is freed
    struct nl_client *client;
    json_t *claims;  // of the latest JWT; owned
    uint64_t window_start_ms;
    unsigned renewals;  // since window_start_ms

    Nodelink__V1__WhoAmIRequest who;
    Nodelink__V1__ExchangeIdTokenRequest exchange;
    char secret[27];
    uint8_t secret_sha256[NL_SHA256_LEN];
    uint32_t session_version;  // the token_version of the exchanged token; 0: there is none
    bool identified;           // the JWT is known to be from one of the other issuers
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
    explicit_bzero(client->authorization, strlen(client->authorization));
    free(client->authorization);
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
    explicit_bzero(token, strlen(token));
    free(token);
}

static bool uses_exchanged_token(const struct nl_client *client) {
    const struct nl_renewal *r = client->renewal;
    return r != NULL && r->session_version != 0 && r->session_version == client->token_version;
}

void nl_renewal_after_refusal(struct nl_client *client) {
    if (client->authorization == NULL || reread_token_file(client)) {
        return;
    }
    if (uses_exchanged_token(client)) {
        // The user's later logins may have displaced it, and the JWT may still be valid.
        replace_token(client, client->target->token);
    } else if (client->renewal != NULL && nl_github_has_tokens()) {
        renew_at_github(client->renewal);
    }
}

// ---- the exchange ------------------------------------------------------------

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
    const Nodelink__V1__LoginReply *reply = (const void *)message;
    struct nl_renewal *r = user;
    char token[128];
    if (error != NULL) {
        handle_exchange_error(r, error);
        return;
    }
    snprintf(token, sizeof token, "nlu_%s_%s", reply->token_id, r->secret);
    if (replace_token(r->client, token)) {
        r->session_version = r->client->token_version;
    }
    explicit_bzero(token, sizeof token);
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
    const struct nl_client_call identify = {
        .method = "WhoAmI", .request = &r->who.base, .repeat = NL_CLIENT_READ};
    const struct nl_client_call exchange = {.service = &nodelink__v1__login_service__descriptor,
                                            .method = "ExchangeIdToken",
                                            .request = &r->exchange.base,
                                            .repeat = NL_CLIENT_IDEMPOTENT};
    // If the token has changed, its file supplies new ones.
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
    nodelink__v1__exchange_id_token_request__init(&r->exchange);
    nl_random_id(r->secret);
    nl_sha256_of(r->secret, strlen(r->secret), r->secret_sha256);
    r->exchange.id_token = r->client->target->token;
    r->exchange.token_sha256 = (ProtobufCBinaryData){NL_SHA256_LEN, r->secret_sha256};
    r->exchange.token_name = nl_message_text("long-command");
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
    if (r == NULL) {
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
    if (uses_exchanged_token(client)) {
        log_out(client);
    }
    client->renewal = NULL;
    uv_close((uv_handle_t *)&r->timer, on_timer_closed);
}
