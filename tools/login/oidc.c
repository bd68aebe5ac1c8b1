#include "tools/login/oidc.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/value.h"
#include "common/json/jwt_parts.h"
#include "common/json/view.h"
#include "common/term/escape.h"
#include "tools/client/provider_http.h"
#include "tools/core/target.h"

enum { BODY_MAX = 1 << 20, ID_TOKEN_MAX = 15000 };  // ID_TOKEN_MAX matches the nodes' limit

void nl_oidc_fail(struct nl_oidc *oidc, const char *fmt, ...) {
    va_list args;
    va_start(args, fmt);
    nl_text_vformat(oidc->error, NL_OIDC_ERROR_SIZE, fmt, args);
    va_end(args);
}

// ---- requests ------------------------------------------------------------------

static char *build_client_form(const struct nl_oidc *oidc, const char *const *fields) {
    const char *const client[] = {"client_id", oidc->provider->client_id, "client_secret",
                                  oidc->provider->client_secret, NULL};
    char *first = nl_oidc_form(client), *second = nl_oidc_form(fields), *form = NULL;
    if (first == NULL || second == NULL || asprintf(&form, "%s&%s", first, second) < 0) {
        form = NULL;
    }
    free(first);
    free(second);
    return form;
}

bool nl_oidc_request(struct nl_oidc *oidc, const char *url, const char *const *fields,
                     struct nl_oidc_reply *ret) {
    char why[300] = "out of memory",
         *form = fields != NULL ? build_client_form(oidc, fields) : NULL;
    struct nl_buf body;
    nl_buf_init(&body, BODY_MAX);
    *ret = (struct nl_oidc_reply){0};
    if (fields == NULL || form != NULL) {
        const struct nl_provider_call call = {.url = url, .form = form};
        ret->status = nl_provider_http(&call, &body, why, sizeof why);
    }
    if (ret->status != 0 && body.len > 0) {
        ret->body = json_loadb((const char *)body.data, body.len, 0, NULL);
        explicit_bzero(body.data, body.len);
    }
    nl_buf_close(&body);
    free(form);
    const char *code = nl_member_text(ret->body, "error");
    const char *details = nl_member_text(ret->body, "error_description");
    if (ret->status == 0) {
        nl_oidc_fail(oidc, "can't reach the identity provider at %s: %s", url, why);
    } else if (*code != '\0') {
        nl_oidc_fail(oidc, "the identity provider refused the request: %s%s%s", code,
                     *details != '\0' ? ": " : "", details);
    } else if (ret->status != 200 || !json_is_object(ret->body)) {
        nl_oidc_fail(oidc, "the identity provider at %s answered with HTTP status %ld%s", url,
                     ret->status, ret->status == 200 ? ", but not in JSON" : "");
    }
    return ret->status == 200 && json_is_object(ret->body) && *code == '\0';
}

char *nl_oidc_id_token(struct nl_oidc *oidc, const json_t *reply, const char *nonce) {
    const char *token = nl_member_text(reply, "id_token");
    json_t *claims = nl_jwt_unverified_claims(token);
    const char *problem =
        *token == '\0' ? "sent no ID token; the client must be allowed the scope openid"
        : strlen(token) > ID_TOKEN_MAX
            ? "sent an ID token of more than 15000 bytes; ask an administrator to include only the "
              "groups that are assigned to this application"
        : claims == NULL ? "sent an ID token that is encrypted or malformed"
        : nonce != NULL && strcmp(nl_member_text(claims, "nonce"), nonce) != 0
            ? "sent an ID token that belongs to another login (wrong nonce)"
            : NULL;
    json_decref(claims);
    if (problem != NULL) {
        nl_oidc_fail(oidc, "the identity provider %s", problem);
        return NULL;
    }
    oidc->access_token = strdup(nl_member_text(reply, "access_token"));
    return strdup(token);
}

// ---- discovery -----------------------------------------------------------------

// Requires HTTPS, unless both the URL and the issuer are on this machine. A remote provider must
// not point to a local HTTP address.
static bool is_safe_endpoint_url(const struct nl_oidc *oidc, const char *text) {
    struct nl_url url, issuer;
    return nl_url_parse(text, &url) && nl_url_parse(oidc->provider->issuer, &issuer) &&
           (url.https || (nl_url_is_loopback(&url) && nl_url_is_loopback(&issuer)));
}

const char *nl_oidc_endpoint(struct nl_oidc *oidc, const char *name) {
    const char *url = nl_member_text(oidc->metadata, name);
    if (is_safe_endpoint_url(oidc, url)) {
        return url;
    }
    nl_oidc_fail(oidc, "the identity provider %s has no %s%s", oidc->provider->issuer, name,
                 *url != '\0' ? " that uses HTTPS" : "");
    return NULL;
}

// Fetches the provider's metadata (OpenID Connect Discovery 1.0, section 4).
static bool fetch_provider_metadata(struct nl_oidc *oidc) {
    const char *issuer = oidc->provider->issuer;
    struct nl_oidc_reply reply = {0};
    if (!is_safe_endpoint_url(oidc, issuer)) {
        nl_oidc_fail(oidc, "the identity provider '%s' is not an https:// URL", issuer);
        return false;
    }
    char *url = nl_oidc_discovery_url(issuer);
    if (url == NULL) {
        return false;
    }
    bool ok = nl_oidc_request(oidc, url, NULL, &reply);
    free(url);
    oidc->metadata = reply.body;
    if (ok && strcmp(nl_member_text(reply.body, "issuer"), issuer) != 0) {
        nl_oidc_fail(oidc,
                     "the identity provider calls itself '%s', but the nodes' jwt-issuer is '%s'; "
                     "the two must be identical",
                     nl_member_text(reply.body, "issuer"), issuer);
        return false;
    }
    return ok;
}

// ---- the choice of flow --------------------------------------------------------

bool nl_oidc_has_browser(void) {
    return nl_environment("BROWSER") != NULL || nl_environment("DISPLAY") != NULL ||
           nl_environment("WAYLAND_DISPLAY") != NULL;
}

static char *run_flow(struct nl_oidc *oidc, enum nl_oidc_flow flow) {
    bool started = false;
    if (flow == NL_OIDC_BROWSER || (flow == NL_OIDC_ANY && nl_oidc_has_browser())) {
        return nl_oidc_browser_flow(oidc);
    }
    char *token = nl_oidc_device_flow(oidc, &started);
    if (started || flow == NL_OIDC_DEVICE) {
        return token;
    }
    // Fall back to the browser flow, because many organizations disable the device flow.
    fputs("The device flow is not available: ", stderr);
    nl_print_escaped(stderr, oidc->error, 2);
    fputc('\n', stderr);
    return nl_oidc_browser_flow(oidc);
}

char *nl_oidc_sign_in(const Nodelink__V1__IdentityProvider *provider, enum nl_oidc_flow flow,
                      char **ret_access_token, char error[NL_OIDC_ERROR_SIZE]) {
    struct nl_oidc oidc = {.provider = provider, .error = error};
    snprintf(error, NL_OIDC_ERROR_SIZE, "out of memory");
    nl_oidc_random(oidc.verifier);
    nl_oidc_challenge(oidc.verifier, oidc.challenge);
    char *token = fetch_provider_metadata(&oidc) ? run_flow(&oidc, flow) : NULL;
    json_decref(oidc.metadata);
    *ret_access_token = oidc.access_token;
    return token;
}
