// Where and how spans are exported: the trace-* settings, and the OTEL_* environment variables of
// the OpenTelemetry specification. A setting overrides the variables for the same purpose.
#ifndef NODELINK_COMMON_TRACE_CONFIG_H
#define NODELINK_COMMON_TRACE_CONFIG_H

#include <stdbool.h>
#include <stdint.h>

#include "common/config/config.h"

// NULL: not set.
struct nl_otlp_settings {
    char *endpoint, *headers_file;
};

struct nl_otlp_config {
    char *address;  // HOST:PORT; NULL: tracing is off
    char *url;      // complete, for HTTP; NULL: gRPC
    bool tls, gzip;
    uint32_t timeout_ms;  // of one request
    char *headers_file;   // or NULL
    // These point into the environment; NULL: not set.
    const char *headers;  // a secret; only without headers_file
    const char *ca_file, *cert_file, *key_file;
};

// Refuses invalid settings with NL_EINVAL. *ret_enabled: the settings or the environment name a
// collector; NULL: not wanted.
int nl_otlp_check(const struct nl_otlp_settings *settings, const struct nl_config_origins *origins,
                  bool *ret_enabled, struct nl_config_error *error);

// An invalid variable is not an error, because other programs share these variables: it is passed
// to `warn` (or NULL) and ignored. NL_OK, NL_EINVAL (settings), NL_ENOMEM. Close `ret` in any case.
typedef void nl_otlp_warn(const char *variable, const char *problem);
int nl_otlp_config_load(const struct nl_otlp_settings *settings, nl_otlp_warn *warn,
                        struct nl_otlp_config *ret);
void nl_otlp_config_close(struct nl_otlp_config *config);

// Whether an absolute URL has the scheme, host and port of the collector.
bool nl_otlp_same_origin(const struct nl_otlp_config *config, const char *url);

#endif
