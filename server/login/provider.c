// Sends requests to the identity provider. Its responses are not signed, so the node cannot accept
// them from a client and must fetch them itself. The node takes the addresses only from the
// configured issuer's discovery document.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/log.h"
#include "common/base/safe_text.h"
#include "common/base/secret.h"
#include "common/base/text.h"
#include "common/net/oauth.h"
#include "common/proto/messages.h"
#include "server/base/download.h"
#include "server/login/service.h"

enum { POLL_MS = 10, LOOKUPS_MAX = 32, RESPONSE_BYTES_MAX = 256 * 1024, ACCESS_TOKEN_MAX = 32768 };

struct lookup {
    uv_timer_t timer;
    struct nl_control_op *op;
    const struct nl_settings *settings;
    struct nl_provider_request request;
    struct nl_download *download;
    bool discovered;
    bool secret_in_form;  // the provider does not support HTTP Basic authentication
    uint64_t deadline_ms;
};

// The number of lookups in progress. Each lookup uses a thread, so callers that have not
// authenticated yet may use only half of the allowed lookups.
static unsigned lookups, anonymous_lookups;

static void on_timer_closed(uv_handle_t *handle) {
    free(handle->data);
}

static void free_lookup(struct lookup *l) {
    lookups--;
    anonymous_lookups -= l->request.access_token == NULL;
    free(l->request.form);
    nl_download_free(l->download);
    uv_close((uv_handle_t *)&l->timer, on_timer_closed);
}

static void fail_lookup(struct lookup *l, const char *why) {
    nl_control_op_fail(
        l->op, NL_RPC_FAILED_PRECONDITION,
        "failed: %snode %s cannot use the %s of %s: %s. Log in again, or show this message to an "
        "administrator",
        nl_message_text(l->request.reason), l->settings->node_name,
        l->discovered ? l->request.title : "discovery document", l->settings->jwt_issuer, why);
    free_lookup(l);
}

// Ends the lookup if the address is not safe.
static bool validate_provider_url(struct lookup *l, const char *url) {
    // An HTTPS provider may refer only to HTTPS URLs. Otherwise a remote provider could direct the
    // node to an unencrypted port on the node's own machine.
    bool downgrade =
        strncmp(l->settings->jwt_issuer, "https:", 6) == 0 && strncmp(url, "https:", 6) != 0;
    if (downgrade || nl_download_url_problem(url) != NULL) {
        fail_lookup(l, "its address is not of the form https://HOST/PATH");
        return false;
    }
    return true;
}

// Sends the form as the confidential client (RFC 6749, section 2.3.1). Both ways of sending the
// secret need it form-encoded. Returns NULL if memory runs out.
static struct nl_download *post_with_secret(const struct lookup *l, const char *url,
                                            const char *secret) {
    const char *const id_field[] = {"client_id", nl_login_web_client(l->settings), NULL};
    const char *const secret_field[] = {"client_secret", secret, NULL};
    const char *ca_file = l->settings->jwt_keys_ca_file, *form = l->request.form;
    char *id = nl_oidc_form(id_field), *encoded = nl_oidc_form(secret_field), *text = NULL;
    struct nl_download *download = NULL;
    if (id == NULL || encoded == NULL) {
        goto out;
    }
    if (l->secret_in_form && asprintf(&text, "%s&%s", form, encoded) >= 0) {
        download = nl_download_with_form(url, ca_file, RESPONSE_BYTES_MAX, text, NULL);
        nl_free_secret(text);
    } else if (!l->secret_in_form && asprintf(&text, "%s:%s", id + strlen("client_id="),
                                              encoded + strlen("client_secret=")) >= 0) {
        download = nl_download_with_form(url, ca_file, RESPONSE_BYTES_MAX, form, text);
        nl_free_secret(text);
    }
out:
    free(id);
    nl_free_secret(encoded);
    return download;
}

// The caller has not authenticated, so only the log names the file.
static void start_confidential_request(struct lookup *l, const char *url) {
    const char *file = l->settings->jwt_web_client_secret_file;
    char *secret = NULL;
    int rv = file != NULL ? nl_fs_read_secret(file, &secret) : NL_ENOTFOUND;
    if (rv != NL_OK) {
        nl_log(NL_LOG_ERROR, "auth", "jwt-web-client-secret-file is not usable", "file",
               nl_safe_path(nl_message_text(file)).s, "why",
               nl_fs_secret_problem(nl_message_text(file), rv), NULL);
        fail_lookup(l, "the node cannot read jwt-web-client-secret-file");
        return;
    }
    nl_download_free(l->download);
    l->download = post_with_secret(l, url, secret);
    nl_free_secret(secret);
    if (l->download == NULL) {
        fail_lookup(l, "the node is out of memory");
    }
}

// HTTP Basic authentication is the default, and applies if the document lists no methods.
static bool needs_secret_in_form(const json_t *discovery) {
    const json_t *methods = json_object_get(discovery, "token_endpoint_auth_methods_supported");
    for (size_t i = 0; i < json_array_size(methods); i++) {
        const char *method = nl_message_text(json_string_value(json_array_get(methods, i)));
        if (strcmp(method, "client_secret_basic") == 0) {
            return false;
        }
    }
    return json_array_size(methods) > 0;
}

static void start_provider_request(struct lookup *l, const char *url) {
    const char *ca_file = l->settings->jwt_keys_ca_file;
    const struct nl_provider_request *r = &l->request;
    nl_download_free(l->download);
    if (!l->discovered) {
        l->download = nl_download_begin(url, ca_file, RESPONSE_BYTES_MAX);
    } else if (r->form != NULL) {
        l->download = nl_download_with_form(url, ca_file, RESPONSE_BYTES_MAX, r->form, NULL);
    } else {
        l->download = nl_download_with_token(url, ca_file, RESPONSE_BYTES_MAX, r->access_token);
    }
    if (l->download == NULL) {
        fail_lookup(l, "the node is out of memory");
    }
}

static void complete_lookup(struct lookup *l, json_t *result) {
    l->request.then(l->op, result);
    free_lookup(l);
}

static void on_endpoint_discovered(struct lookup *l, json_t *endpoint) {
    const struct nl_provider_request *r = &l->request;
    l->discovered = true;
    if (!json_is_string(endpoint) && r->access_token != NULL) {
        complete_lookup(l, NULL);
    } else if (!json_is_string(endpoint)) {
        fail_lookup(l, "the discovery document does not name it");
    } else if (!validate_provider_url(l, json_string_value(endpoint))) {
        return;
    } else if (r->form == NULL && r->access_token == NULL) {
        complete_lookup(l, json_incref(endpoint));
    } else if (r->confidential) {
        start_confidential_request(l, json_string_value(endpoint));
    } else {
        start_provider_request(l, json_string_value(endpoint));
    }
}

// Handles the provider's response. If the request failed, `why` gives the reason.
static void on_response(struct lookup *l, json_t *object, const char *why) {
    const char *issuer = nl_message_text(json_string_value(json_object_get(object, "issuer")));
    const char *error = json_string_value(json_object_get(object, "error"));
    char text[400];
    if (l->discovered && l->request.form != NULL && error != NULL) {
        const char *details = json_string_value(json_object_get(object, "error_description"));
        nl_text_format(text, sizeof text, "it refused the request: %.64s%s%.300s", error,
                       details != NULL ? ": " : "", nl_message_text(details));
        fail_lookup(l, text);
    } else if (why != NULL) {
        fail_lookup(l, why);
    } else if (!json_is_object(object)) {
        fail_lookup(l, "the response is not a JSON object (signed responses are not supported)");
    } else if (l->discovered) {
        complete_lookup(l, json_incref(object));
    } else if (strcmp(issuer, l->settings->jwt_issuer) != 0) {
        fail_lookup(l, "its issuer differs from jwt-issuer");
    } else {
        l->secret_in_form = needs_secret_in_form(object);
        on_endpoint_discovered(l, json_object_get(object, l->request.endpoint));
    }
    json_decref(object);
}

static void on_timer(uv_timer_t *timer) {
    struct lookup *l = timer->data;
    const char *text, *why;
    size_t len;
    if (l->op->control->server->draining || l->op->control->server->cluster == NULL) {
        nl_control_op_fail(l->op, NL_RPC_UNAVAILABLE, "failed: this node is stopping; try another");
        free_lookup(l);
    } else if (nl_download_is_over(l->download)) {
        why = nl_download_result(l->download, &text, &len);
        on_response(l, json_loadb(text, len, JSON_REJECT_DUPLICATES, NULL), why);
    } else if (nl_clock_mono_ms() >= l->deadline_ms) {
        fail_lookup(l, "it did not answer in time");
    }
}

static bool fits_in_header(const char *token) {
    size_t len = 0;
    while (token[len] >= ' ' && token[len] <= '~') {
        len++;
    }
    return token[len] == '\0' && len <= ACCESS_TOKEN_MAX;
}

void nl_login_ask_provider(struct nl_control_op *op, const struct nl_provider_request *r) {
    const struct nl_server *server = op->control->server;
    bool anonymous = r->access_token == NULL;
    bool room = lookups < LOOKUPS_MAX && (!anonymous || anonymous_lookups < LOOKUPS_MAX / 2);
    struct lookup *l = room ? malloc(sizeof *l) : NULL;
    if (l == NULL) {
        free(r->form);
        nl_control_op_fail(
            op, NL_RPC_UNAVAILABLE,
            "failed: too many logins are waiting for the identity provider (at most %d); try again",
            LOOKUPS_MAX);
        return;
    }
    lookups++;
    anonymous_lookups += anonymous;
    *l = (struct lookup){.op = op,
                         .settings = server->settings,
                         .request = *r,
                         .deadline_ms = nl_clock_mono_ms() + nl_control_timeout_ms(op->call)};
    uv_timer_init(server->loop, &l->timer);
    l->timer.data = l;
    uv_timer_start(&l->timer, on_timer, POLL_MS, POLL_MS);
    char *url = nl_oidc_discovery_url(server->settings->jwt_issuer);
    if (url == NULL) {
        fail_lookup(l, "the node is out of memory");
    } else if (validate_provider_url(l, url)) {
        start_provider_request(l, url);
    }
    free(url);
}

void nl_login_userinfo(struct nl_control_op *op, const char *access_token,
                       void (*then)(struct nl_control_op *op, json_t *claims)) {
    if (!fits_in_header(access_token)) {
        nl_control_op_fail(op, NL_RPC_INVALID_ARGUMENT,
                           "the access token must be printable ASCII of at most %d bytes",
                           ACCESS_TOKEN_MAX);
        return;
    }
    const struct nl_provider_request r = {
        .endpoint = "userinfo_endpoint",
        .title = "UserInfo endpoint",
        .reason = "the ID token lacks the user name or the groups, and ",
        .access_token = access_token,
        .then = then};
    nl_login_ask_provider(op, &r);
}
