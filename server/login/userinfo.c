// Reads claims from the provider's UserInfo endpoint. The response is not signed, so the node has
// to request it itself, and takes the address only from the configured issuer's discovery document.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/proto/messages.h"
#include "server/base/download.h"
#include "server/login/service.h"

enum { POLL_MS = 10, LOOKUPS_MAX = 32, RESPONSE_BYTES_MAX = 256 * 1024, ACCESS_TOKEN_MAX = 32768 };

struct lookup {
    uv_timer_t timer;
    struct nl_control_op *op;
    const struct nl_settings *settings;
    const char *access_token;
    void (*then)(struct nl_control_op *op, json_t *claims);
    struct nl_download *download;
    bool discovered;
    uint64_t deadline_ms;
};

static unsigned lookups;  // each has a thread

static void on_closed(uv_handle_t *handle) {
    free(handle->data);
}

static void end(struct lookup *l) {
    lookups--;
    nl_download_free(l->download);
    uv_close((uv_handle_t *)&l->timer, on_closed);
}

static void fail(struct lookup *l, const char *why) {
    nl_control_op_fail(
        l->op, NL_RPC_FAILED_PRECONDITION,
        "failed: the ID token lacks the user name or the groups, and node %s cannot use the %s of "
        "%s: %s. Log in again, or show this message to an administrator",
        l->settings->node_name, l->discovered ? "UserInfo endpoint" : "discovery document",
        l->settings->jwt_issuer, why);
    end(l);
}

static void request(struct lookup *l, const char *url) {
    const char *ca_file = l->settings->jwt_keys_ca_file;
    // A provider on the network must not send the node to a port on its own machine without TLS.
    bool downgrade =
        strncmp(l->settings->jwt_issuer, "https:", 6) == 0 && strncmp(url, "https:", 6) != 0;
    if (downgrade || nl_download_url_problem(url) != NULL) {
        fail(l, "its address is not of the form https://HOST/PATH");
        return;
    }
    nl_download_free(l->download);
    l->download = l->discovered
                      ? nl_download_with_token(url, ca_file, RESPONSE_BYTES_MAX, l->access_token)
                      : nl_download_begin(url, ca_file, RESPONSE_BYTES_MAX);
    if (l->download == NULL) {
        fail(l, "the node is out of memory");
    }
}

static void on_response(struct lookup *l, json_t *object) {
    const char *issuer = nl_message_text(json_string_value(json_object_get(object, "issuer")));
    const char *endpoint = json_string_value(json_object_get(object, "userinfo_endpoint"));
    if (!json_is_object(object)) {
        fail(l, "the response is not a JSON object (signed responses are not supported)");
    } else if (!l->discovered && strcmp(issuer, l->settings->jwt_issuer) != 0) {
        fail(l, "its issuer differs from jwt-issuer");
    } else if (!l->discovered && endpoint != NULL) {
        l->discovered = true;
        request(l, endpoint);
    } else {
        l->then(l->op, l->discovered ? json_incref(object) : NULL);
        end(l);
    }
    json_decref(object);
}

static void on_timer(uv_timer_t *timer) {
    struct lookup *l = timer->data;
    const char *text, *why;
    size_t len;
    if (l->op->control->server->draining || l->op->control->server->cluster == NULL) {
        nl_control_op_fail(l->op, NL_RPC_UNAVAILABLE, "failed: this node is stopping; try another");
        end(l);
    } else if (nl_download_is_over(l->download)) {
        why = nl_download_result(l->download, &text, &len);
        if (why != NULL) {
            fail(l, why);
        } else {
            on_response(l, json_loadb(text, len, JSON_REJECT_DUPLICATES, NULL));
        }
    } else if (nl_clock_mono_ms() >= l->deadline_ms) {
        fail(l, "it did not answer in time");
    }
}

static bool fits_in_header(const char *token) {
    size_t len = 0;
    while (token[len] >= ' ' && token[len] <= '~') {
        len++;
    }
    return token[len] == '\0' && len <= ACCESS_TOKEN_MAX;
}

void nl_login_userinfo(struct nl_control_op *op, const char *access_token,
                       void (*then)(struct nl_control_op *op, json_t *claims)) {
    const struct nl_server *server = op->control->server;
    const char *issuer = server->settings->jwt_issuer;
    int len = (int)strlen(issuer);
    char url[4096];
    if (!fits_in_header(access_token)) {
        nl_control_op_fail(op, NL_RPC_INVALID_ARGUMENT,
                           "the access token must be printable ASCII of at most %d bytes",
                           ACCESS_TOKEN_MAX);
        return;
    }
    struct lookup *l = lookups < LOOKUPS_MAX ? malloc(sizeof *l) : NULL;
    if (l == NULL) {
        nl_control_op_fail(
            op, NL_RPC_UNAVAILABLE,
            "failed: too many logins are waiting for the identity provider; try again");
        return;
    }
    lookups++;
    *l = (struct lookup){.op = op,
                         .settings = server->settings,
                         .access_token = access_token,
                         .then = then,
                         .deadline_ms = nl_clock_mono_ms() + nl_control_timeout_ms(op->call)};
    uv_timer_init(server->loop, &l->timer);
    l->timer.data = l;
    uv_timer_start(&l->timer, on_timer, POLL_MS, POLL_MS);
    len -= len > 0 && issuer[len - 1] == '/';
    snprintf(url, sizeof url, "%.*s/.well-known/openid-configuration", len, issuer);
    request(l, url);
}
