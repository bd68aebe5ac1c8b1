// The path and query of a request: decoded segment by segment, so that an escaped slash is never a
// separator, and matched against the table.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/http/internal.h"

// The library keeps a malformed escape. Each of the others shortens the text by two bytes.
bool nl_http_decode(char *text) {
    size_t len = strlen(text), escapes = 0;
    for (const char *at = text; (at = strchr(at, '%')) != nullptr; at++) {
        escapes++;
    }
    size_t decoded = MHD_http_unescape(text);
    return decoded + 2 * escapes == len && nl_text_utf8_ok(text, decoded);
}

static bool is_param(const char *segment, size_t len) {
    return len >= 2 && segment[0] == '{' && segment[len - 1] == '}';
}

// The segments have to be as many, and equal but for the parameters.
static bool path_matches(const char *pattern, const char *path, const char **ret_params) {
    size_t n = 0;
    while (*pattern == '/' && *path == '/') {
        size_t want = strcspn(++pattern, "/"), have = strcspn(++path, "/");
        if (is_param(pattern, want) && have > 0 && n < NL_HTTP_PARAMS_MAX) {
            ret_params[n++] = path;
        } else if (want != have || memcmp(pattern, path, want) != 0) {
            return false;
        }
        pattern += want;
        path += have;
    }
    return *pattern == '\0' && *path == '\0';
}

static int take_params(const char *const *params, struct nl_http_match *ret) {
    for (size_t i = 0; i < NL_HTTP_PARAMS_MAX && params[i] != NULL; i++) {
        ret->params[i] = strndup(params[i], strcspn(params[i], "/"));
        if (ret->params[i] == NULL) {
            return NL_ENOMEM;
        }
        if (!nl_http_decode(ret->params[i])) {
            return NL_EINVAL;
        }
    }
    return NL_OK;
}

static void allow(struct nl_http_match *ret, const char *method) {
    size_t len = strlen(ret->allow);
    snprintf(ret->allow + len, sizeof ret->allow - len, "%s%s%s", len > 0 ? ", " : "", method,
             strcmp(method, "GET") == 0 ? ", HEAD" : "");
}

static bool method_serves(const char *routed, const char *method) {
    return strcmp(routed, method) == 0 ||
           (strcmp(method, "HEAD") == 0 && strcmp(routed, "GET") == 0);
}

// The whole address is as good as its path (RFC 9112, 3.2.2): some clients behind a proxy send it.
// NULL: neither of them.
static const char *path_of(const char *target) {
    size_t scheme = strncasecmp(target, "http://", 7) == 0    ? 7
                    : strncasecmp(target, "https://", 8) == 0 ? 8
                                                              : 0;
    size_t host = scheme > 0 ? strcspn(target + scheme, "/") : 0;
    const char *path = target + scheme + host;
    if (scheme > 0 && host == 0) {
        return NULL;
    }
    return *path == '/' ? path : scheme > 0 ? "/" : NULL;
}

int nl_http_match(const struct nl_http_route *routes, const char *method, const char *target,
                  struct nl_http_match *ret) {
    const char *found[NL_HTTP_PARAMS_MAX] = {NULL};
    const char *path = path_of(target);
    if (path == NULL) {
        return NL_EINVAL;
    }
    for (const struct nl_http_route *route = routes; route->method != NULL; route++) {
        const char *params[NL_HTTP_PARAMS_MAX] = {NULL};
        if (!path_matches(route->pattern, path, params)) {
            continue;
        }
        ret->path_known = true;
        allow(ret, route->method);
        if (ret->route == NULL && method_serves(route->method, method)) {
            ret->route = route;
            memcpy(found, params, sizeof found);
        }
    }
    if (ret->path_known) {
        allow(ret, "OPTIONS");
    }
    return take_params(found, ret);
}

void nl_http_match_close(struct nl_http_match *match) {
    for (size_t i = 0; i < NL_HTTP_PARAMS_MAX; i++) {
        free(match->params[i]);
    }
    *match = (struct nl_http_match){0};
}
