#include "tools/client/github_token.h"

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/text.h"
#include "common/json/jwt_parts.h"
#include "common/net/oauth.h"
#include "common/net/url.h"
#include "tools/client/provider_http.h"

#define URL_VARIABLE "ACTIONS_ID_TOKEN_REQUEST_URL"
#define TOKEN_VARIABLE "ACTIONS_ID_TOKEN_REQUEST_TOKEN"

enum { TRIES = 3, TIMEOUT_MS = 10000, BODY_MAX = 64 * 1024 };

bool nl_github_has_tokens(void) {
    const char *url = getenv(URL_VARIABLE), *token = getenv(TOKEN_VARIABLE);
    return url != NULL && *url != '\0' && token != NULL && *token != '\0';
}

static char *read_token(const struct nl_buf *body) {
    json_t *reply = json_loadb((const char *)body->data, body->len, 0, NULL);
    const char *value = json_string_value(json_object_get(reply, "value"));
    json_t *claims = value != NULL ? nl_jwt_unverified_claims(value) : NULL;
    char *token = claims != NULL ? strdup(value) : NULL;
    json_decref(claims);
    json_decref(reply);
    return token;
}

// Returns the HTTP status, or 0 if there was no response.
static long request_token(const char *url, char **ret, char why[NL_GITHUB_WHY]) {
    const struct nl_provider_call call = {
        .url = url, .bearer = getenv(TOKEN_VARIABLE), .timeout_ms = TIMEOUT_MS};
    char reason[300];
    struct nl_buf body;
    nl_buf_init(&body, BODY_MAX);
    long status = nl_provider_http(&call, &body, reason, sizeof reason);
    if (body.len > 0) {
        *ret = status == 200 ? read_token(&body) : NULL;
        explicit_bzero(body.data, body.len);
    }
    nl_buf_close(&body);
    if (status == 0) {
        nl_text_format(why, NL_GITHUB_WHY, "can't reach " URL_VARIABLE ": %s", reason);
    } else {
        nl_text_format(why, NL_GITHUB_WHY, URL_VARIABLE " answered with HTTP status %ld and no JWT",
                       status);
    }
    return status;
}

char *nl_github_token(const char *audience, char why[NL_GITHUB_WHY]) {
    const char *const fields[] = {"audience", audience, NULL};
    const char *base = getenv(URL_VARIABLE);
    char *url = NULL, *token = NULL;
    struct nl_url parts;
    if (base == NULL || !nl_github_has_tokens()) {
        snprintf(why, NL_GITHUB_WHY,
                 URL_VARIABLE " or " TOKEN_VARIABLE
                              " is not set; give the job the permission id-token: write");
        return NULL;
    }
    if (!nl_url_parse(base, &parts) || (!parts.https && !nl_url_is_loopback(&parts))) {
        snprintf(why, NL_GITHUB_WHY, URL_VARIABLE " is not an https:// URL");
        return NULL;
    }
    char *query = nl_oidc_form(fields), separator = strchr(base, '?') != NULL ? '&' : '?';
    if (query == NULL || asprintf(&url, "%s%c%s", base, separator, query) < 0) {
        snprintf(why, NL_GITHUB_WHY, "out of memory");
        free(query);
        return NULL;
    }
    for (int tries = 1;; tries++) {
        long status = request_token(url, &token, why);
        if (tries == TRIES || (status != 0 && status != 429 && status < 500)) {
            break;
        }
    }
    free(query);
    free(url);
    return token;
}
