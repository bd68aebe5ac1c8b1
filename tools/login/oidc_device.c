// The device authorization flow (RFC 8628).
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/json/view.h"
#include "common/term/escape.h"
#include "tools/core/cli.h"
#include "tools/login/oidc.h"

enum { INTERVAL_S = 5, SLOW_DOWN_S = 5, EXPIRES_S = 600 };
static constexpr double SECONDS_MAX = 3600;

struct device {
    struct nl_oidc *oidc;
    const char *token_endpoint;
    struct nl_oidc_reply grant;  // the device authorization endpoint's reply
    bool pkce;
};

// Converts a field in seconds to milliseconds. Also accepts a string, because some providers send
// numbers as strings.
static uint64_t read_seconds_as_ms(const json_t *object, const char *name, double fallback_s) {
    const json_t *value = json_object_get(object, name);
    double s =
        json_is_string(value) ? strtod(json_string_value(value), NULL) : json_number_value(value);
    return (uint64_t)(1000 * (s > SECONDS_MAX ? SECONDS_MAX : s >= 1 ? s : fallback_s));
}

static bool request_device_code(struct device *d, const char *url) {
    const char *const fields[] = {"scope",
                                  d->oidc->provider->scopes,
                                  "code_challenge",
                                  d->pkce ? d->oidc->challenge : NULL,
                                  "code_challenge_method",
                                  d->pkce ? "S256" : NULL,
                                  NULL};
    json_decref(d->grant.body);
    return nl_oidc_request(d->oidc, url, fields, &d->grant);
}

static bool start_device_flow(struct device *d) {
    const char *url = nl_oidc_endpoint(d->oidc, "device_authorization_endpoint");
    if (url == NULL || (d->token_endpoint = nl_oidc_endpoint(d->oidc, "token_endpoint")) == NULL) {
        return false;
    }
    if (request_device_code(d, url)) {
        return true;
    }
    // Retry with PKCE after invalid_request. RFC 8628 does not use PKCE, but Keycloak requires it
    // if the client is configured for it.
    d->pkce = strcmp(nl_member_text(d->grant.body, "error"), "invalid_request") == 0;
    return d->pkce && request_device_code(d, url);
}

static void print_line(const char *before, const char *text) {
    char *escaped = nl_text_escaped(text);
    fprintf(stderr, "%s%s\n", before, escaped != NULL ? escaped : "");
    free(escaped);
}

static bool print_instructions(const struct device *d) {
    const json_t *grant = d->grant.body;
    const char *complete = nl_member_text(grant, "verification_uri_complete");
    const char *url = nl_member_text(grant, "verification_uri");
    const char *code = nl_member_text(grant, "user_code");
    // Google names the field verification_url instead of verification_uri.
    url = *url != '\0' ? url : nl_member_text(grant, "verification_url");
    if (*url == '\0' || *code == '\0' || *nl_member_text(grant, "device_code") == '\0') {
        nl_oidc_fail(d->oidc, "the identity provider's device authorization is incomplete");
        return false;
    }
    print_line("To log in, open this page on any device:\n  ", *complete != '\0' ? complete : url);
    print_line("Enter or confirm this code: ", code);
    return true;
}

// Returns the next polling interval (RFC 8628, section 3.5), or 0 if the reply is final.
static uint64_t next_interval(const struct nl_oidc_reply *reply, uint64_t interval_ms) {
    const char *code = nl_member_text(reply->body, "error");
    if (strcmp(code, "authorization_pending") == 0) {
        return interval_ms;
    }
    if (strcmp(code, "slow_down") == 0 || (*code == '\0' && reply->status == 429)) {
        return interval_ms + 1000 * (uint64_t)SLOW_DOWN_S;
    }
    return *code == '\0' && (reply->status == 0 || reply->status >= 500) ? 2 * interval_ms : 0;
}

static char *poll_for_token(const struct device *d) {
    const char *const fields[] = {"grant_type",
                                  "urn:ietf:params:oauth:grant-type:device_code",
                                  "device_code",
                                  nl_member_text(d->grant.body, "device_code"),
                                  "code_verifier",
                                  d->pkce ? d->oidc->verifier : NULL,
                                  NULL};
    uint64_t interval_ms = read_seconds_as_ms(d->grant.body, "interval", INTERVAL_S);
    uint64_t end_ms =
        nl_clock_boot_ms() + read_seconds_as_ms(d->grant.body, "expires_in", EXPIRES_S);
    bool waits_for_user = true;
    while (interval_ms > 0 && nl_clock_boot_ms() + interval_ms <= end_ms) {
        struct nl_oidc_reply reply;
        nl_cli_pause_ms(interval_ms);
        bool ok = nl_oidc_request(d->oidc, d->token_endpoint, fields, &reply);
        char *token = ok ? nl_oidc_id_token(d->oidc, reply.body, NULL) : NULL;
        const char *code = nl_member_text(reply.body, "error");
        interval_ms = next_interval(&reply, interval_ms);
        waits_for_user = strcmp(code, "expired_token") == 0 || (interval_ms > 0 && *code != '\0');
        json_decref(reply.body);
        if (ok) {
            return token;
        }
    }
    if (waits_for_user) {
        nl_oidc_fail(d->oidc, "the code expired before it was confirmed; run the command again");
    }
    return NULL;
}

char *nl_oidc_device_flow(struct nl_oidc *oidc, bool *ret_started) {
    struct device d = {.oidc = oidc};
    *ret_started = start_device_flow(&d) && print_instructions(&d);
    char *token = *ret_started ? poll_for_token(&d) : NULL;
    json_decref(d.grant.body);
    return token;
}
