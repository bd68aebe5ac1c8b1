#include "common/trace/config.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "common/base/err.h"
#include "common/base/safe_text.h"
#include "common/trace/headers.h"

#define TRACES_PATH "/v1/traces"

enum { GRPC_PORT = 4317, TIMEOUT_MS = 10000 };

// ---- endpoints -------------------------------------------------------------

static const struct scheme {
    const char *prefix;
    bool tls, grpc;
    uint16_t port;
} SCHEMES[] = {{"http://", false, false, 80},
               {"https://", true, false, 443},
               {"grpc://", false, true, GRPC_PORT},
               {"grpcs://", true, true, GRPC_PORT},
               // A URL without a scheme is a gRPC target, which is accepted only from the
               // environment.
               {"", true, true, GRPC_PORT}};

static const struct scheme *find_url_scheme(const char *url) {
    const struct scheme *s = SCHEMES;
    while (strncasecmp(url, s->prefix, strlen(s->prefix)) != 0) {
        s++;
    }
    return s;
}

// Sets *ret_address to HOST:PORT, and *ret_path to the rest of the URL.
static int split_endpoint_url(const char *url, char **ret_address, const char **ret_path) {
    const struct scheme *s = find_url_scheme(url);
    const char *host = url + strlen(s->prefix);
    size_t len = strcspn(host, "/?#");
    for (const char *at = url; *at != '\0'; at++) {
        if (*at <= ' ' || *at > '~') {
            return NL_EINVAL;
        }
    }
    if (len == 0 || memchr(host, '@', len) != NULL) {
        return NL_EINVAL;
    }
    char *given = strndup(host, len);
    int rv = given != NULL ? nl_complete_address(given, s->port, ret_address) : NL_ENOMEM;
    free(given);
    *ret_path = host + len;
    return rv;
}

enum path_rule {
    PATH_AS_IS,     // OTEL_EXPORTER_OTLP_TRACES_ENDPOINT
    PATH_APPEND,    // OTEL_EXPORTER_OTLP_ENDPOINT
    PATH_COMPLETE,  // the trace-endpoint setting: append TRACES_PATH unless it is already there
};

static int set_url(struct nl_otlp_config *c, const char *path, enum path_rule rule) {
    size_t len = strlen(path), suffix_len = strlen(TRACES_PATH);
    const char *suffix = "";
    if (rule != PATH_AS_IS) {
        if (strpbrk(path, "?#") != NULL) {
            return NL_EINVAL;
        }
        while (len > 0 && path[len - 1] == '/') {
            len--;
        }
        bool complete = rule == PATH_COMPLETE && len >= suffix_len &&
                        memcmp(path + len - suffix_len, TRACES_PATH, suffix_len) == 0;
        suffix = complete ? "" : TRACES_PATH;
    }
    char *url = NULL;
    if (asprintf(&url, "http%s://%s%s%.*s%s", c->tls ? "s" : "", c->address,
                 rule == PATH_AS_IS && *path != '/' ? "/" : "", (int)len, path, suffix) < 0) {
        return NL_ENOMEM;
    }
    c->url = url;
    return NL_OK;
}

// Sets the collector's address from a URL. If `grpc` is true, gRPC is used even if the scheme is
// http or https, or is missing.
static int set_endpoint(struct nl_otlp_config *c, const char *url, bool grpc, enum path_rule rule) {
    const struct scheme *s = find_url_scheme(url);
    const char *path = NULL;
    c->tls = s->tls;
    int rv = *s->prefix == '\0' && !grpc ? NL_EINVAL : split_endpoint_url(url, &c->address, &path);
    if (rv == NL_OK && (grpc || s->grpc)) {
        rv = path[strspn(path, "/")] == '\0' ? NL_OK : NL_EINVAL;
    } else if (rv == NL_OK) {
        rv = set_url(c, path, rule);
    }
    if (rv != NL_OK) {
        free(c->address);
        c->address = NULL;
    }
    return rv;
}

bool nl_otlp_same_origin(const struct nl_otlp_config *config, const char *url) {
    const struct scheme *s = find_url_scheme(url);
    char *address = NULL;
    const char *path;
    bool same = !s->grpc && s->tls == config->tls &&
                split_endpoint_url(url, &address, &path) == NL_OK &&
                strcasecmp(address, config->address) == 0;
    free(address);
    return same;
}

// ---- environment -----------------------------------------------------------

struct variable {
    char name[64];
    const char *value;  // NULL: unset or empty
    bool for_traces;
};

// Reads OTEL_EXPORTER_OTLP_TRACES_<suffix> if it is set, else OTEL_EXPORTER_OTLP_<suffix>.
static struct variable read_otlp_variable(const char *suffix) {
    struct variable v = {.value = NULL};
    for (int i = 0; i < 2 && v.value == NULL; i++) {
        v.for_traces = i == 0;
        snprintf(v.name, sizeof v.name, "OTEL_EXPORTER_OTLP_%s%s", i == 0 ? "TRACES_" : "", suffix);
        const char *value = getenv(v.name);
        v.value = value != NULL && *value != '\0' ? value : NULL;
    }
    return v;
}

static bool equals_ignoring_case(const char *value, const char *word) {
    return value != NULL && strcasecmp(value, word) == 0;
}

// Returns whether the variable has the value `on`. Any value other than `on` and `off` causes a
// warning and counts as `off`.
static bool read_two_way_variable(const char *suffix, const char *on, const char *off,
                                  nl_otlp_warn *warn) {
    struct variable v = read_otlp_variable(suffix);
    if (v.value != NULL && !equals_ignoring_case(v.value, on) &&
        !equals_ignoring_case(v.value, off)) {
        char problem[100];
        snprintf(problem, sizeof problem, "must be %s or %s; using %s", on, off, off);
        warn(v.name, problem);
    }
    return equals_ignoring_case(v.value, on);
}

static int load_endpoint(struct nl_otlp_config *c, nl_otlp_warn *warn) {
    struct variable v = read_otlp_variable("ENDPOINT");
    if (v.value == NULL || equals_ignoring_case(getenv("OTEL_SDK_DISABLED"), "true") ||
        equals_ignoring_case(getenv("OTEL_TRACES_EXPORTER"), "none")) {
        return NL_OK;
    }
    bool grpc = read_two_way_variable("PROTOCOL", "grpc", "http/protobuf", warn);
    int rv = set_endpoint(c, v.value, grpc, v.for_traces ? PATH_AS_IS : PATH_APPEND);
    if (rv == NL_EINVAL) {
        warn(v.name,
             grpc ? "must be of the form http://HOST:PORT or https://HOST:PORT; tracing is off"
                  : "must be of the form http://HOST:PORT/PATH or https://HOST:PORT/PATH; "
                    "tracing is off");
        return NL_OK;
    }
    if (*find_url_scheme(v.value)->prefix == '\0') {
        c->tls = !read_two_way_variable("INSECURE", "true", "false", warn);
    }
    return rv;
}

static void load_timeout(struct nl_otlp_config *c, nl_otlp_warn *warn) {
    struct variable v = read_otlp_variable("TIMEOUT");
    uint64_t ms = TIMEOUT_MS;
    if (v.value != NULL && nl_parse_u64(v.value, &ms) != NL_OK) {
        warn(v.name, "must be a whole number of milliseconds; using 10000");
        ms = TIMEOUT_MS;
    }
    c->timeout_ms = ms == 0 || ms > INT32_MAX ? INT32_MAX : (uint32_t)ms;  // 0: no limit
}

static void load_headers(struct nl_otlp_config *c, nl_otlp_warn *warn) {
    struct variable v = read_otlp_variable("HEADERS");
    struct nl_otlp_headers headers;
    if (v.value != NULL && nl_otlp_headers_parse(v.value, &headers) != NL_OK) {
        warn(v.name, headers.problem);
    } else {
        c->headers = v.value;
    }
    nl_otlp_headers_wipe(&headers);
}

static void load_tls(struct nl_otlp_config *c, nl_otlp_warn *warn) {
    struct variable cert = read_otlp_variable("CLIENT_CERTIFICATE"),
                    key = read_otlp_variable("CLIENT_KEY");
    c->ca_file = read_otlp_variable("CERTIFICATE").value;
    if ((cert.value == NULL) != (key.value == NULL)) {
        warn(cert.value != NULL ? cert.name : key.name,
             "a client certificate and its key must be set together");
    } else {
        c->cert_file = cert.value;
        c->key_file = key.value;
    }
}

// ---- both ------------------------------------------------------------------

static void ignore_warning(const char *name, const char *problem) {
    (void)name;
    (void)problem;
}

int nl_otlp_config_load(const struct nl_otlp_settings *settings, nl_otlp_warn *warn,
                        struct nl_otlp_config *ret) {
    *ret = (struct nl_otlp_config){.address = NULL};
    warn = warn != NULL ? warn : ignore_warning;
    int rv = settings->endpoint != NULL
                 ? set_endpoint(ret, settings->endpoint, false, PATH_COMPLETE)
                 : load_endpoint(ret, warn);
    if (ret->address == NULL) {
        return rv;
    }
    ret->gzip = read_two_way_variable("COMPRESSION", "gzip", "none", warn);
    load_timeout(ret, warn);
    load_tls(ret, warn);
    if (settings->headers_file == NULL) {
        load_headers(ret, warn);
        return NL_OK;
    }
    ret->headers_file = strdup(settings->headers_file);
    return ret->headers_file != NULL ? NL_OK : NL_ENOMEM;
}

void nl_otlp_config_close(struct nl_otlp_config *config) {
    free(config->address);
    free(config->url);
    free(config->headers_file);
    *config = (struct nl_otlp_config){.address = NULL};
}

static int refuse_endpoint(const char *url, const struct nl_config_origins *origins,
                           struct nl_config_error *error) {
    if (strpbrk(url, "@?") != NULL) {
        return nl_config_refuse(origins, error, "trace-endpoint",
                                "must not contain a user name, password or query; put credentials "
                                "in trace-headers-file");
    }
    const struct scheme *s = find_url_scheme(url);
    bool has_path = *s->prefix != '\0' && s->grpc && strchr(url + strlen(s->prefix), '/') != NULL;
    return nl_config_refuse(
        origins, error, "trace-endpoint", "%s",
        has_path
            ? "must not have a path when the scheme is gRPC"
            : "must be of the form http://HOST:PORT or grpc://HOST:PORT (with TLS https, grpcs)");
}

int nl_otlp_check(const struct nl_otlp_settings *settings, const struct nl_config_origins *origins,
                  bool *ret_enabled, struct nl_config_error *error) {
    struct nl_otlp_config config;
    struct nl_otlp_headers headers;
    int rv = nl_otlp_config_load(settings, NULL, &config);
    if (rv == NL_EINVAL && settings->endpoint != NULL) {
        rv = refuse_endpoint(settings->endpoint, origins, error);
    } else if (rv != NL_OK) {
        rv = nl_config_refuse(origins, error, "trace-endpoint", "out of memory");
    } else if (config.headers_file != NULL &&
               nl_otlp_headers_read(config.headers_file, &headers) != NL_OK) {
        rv = nl_config_refuse(origins, error, "trace-headers-file", "%s: %s",
                              nl_safe_path(config.headers_file).s, headers.problem);
    }
    if (ret_enabled != NULL) {
        *ret_enabled = config.address != NULL;
    }
    nl_otlp_headers_wipe(&headers);
    nl_otlp_config_close(&config);
    return rv;
}
