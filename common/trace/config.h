// Where and how spans are exported: the trace-* settings, and the OTEL_* environment variables of
// the OpenTelemetry specification. A setting overrides the variables for the same purpose.
#ifndef NODELINK_COMMON_TRACE_CONFIG_H
#define NODELINK_COMMON_TRACE_CONFIG_H

#include <stdint.h>

#include "common/config/config.h"

// The trace-* settings. A member is NULL if it is not set.
struct nl_otlp_settings {
    char *endpoint, *headers_file;
};

struct nl_otlp_config {
    char *address;  // HOST:PORT; NULL: tracing is off
    char *url;      // the full URL for HTTP; NULL with gRPC
    bool tls, gzip;
    uint32_t timeout_ms;  // of one request
    char *headers_file;   // or NULL
    // The following strings point into the environment, and are NULL if the variable is not set.
    const char *headers;  // secret request headers; set only if headers_file is NULL
    const char *ca_file, *cert_file, *key_file;
};

// Validates the settings, and returns NL_EINVAL if they are invalid. *ret_enabled tells whether the
// settings or the environment name a collector. `ret_enabled` may be NULL.
int nl_otlp_check(const struct nl_otlp_settings *settings, const struct nl_config_origins *origins,
                  bool *ret_enabled, struct nl_config_error *error);

// nl_otlp_config_load combines the settings with the environment. Other programs share the OTEL_*
// variables, so an invalid one is only reported to `warn` (which may be NULL) and ignored. Returns
// NL_OK, NL_EINVAL for invalid settings, or NL_ENOMEM. Close `ret` even after an error.
typedef void nl_otlp_warn(const char *variable, const char *problem);
int nl_otlp_config_load(const struct nl_otlp_settings *settings, nl_otlp_warn *warn,
                        struct nl_otlp_config *ret);
void nl_otlp_config_close(struct nl_otlp_config *config);

// Whether an absolute URL has the scheme, host and port of the collector.
bool nl_otlp_same_origin(const struct nl_otlp_config *config, const char *url);

#endif
