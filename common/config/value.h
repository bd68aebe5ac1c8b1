// Parsers for durations, sizes, times and addresses. Flags, configuration files, the environment
// and JSON strings share this grammar (docs/reference/client-settings.md). Any thread.
//
// All return NL_EINVAL for invalid text and leave the result unchanged.
#ifndef NODELINK_COMMON_CONFIG_VALUE_H
#define NODELINK_COMMON_CONFIG_VALUE_H

#include <stdint.h>

#include "common/base/text.h"

// Parses a duration such as "250ms", "10s", "5m", "5min", "1h30m", "1.5h" or "2d". A number without
// a unit is seconds.
int nl_parse_duration_ms(const char *text, uint64_t *ret_ms);
// Parses a size such as "4096", "64K", "64KB", "64KiB", "512m" or "1.5g". Units are powers of 1024,
// in upper or lower case.
int nl_parse_size(const char *text, uint64_t *ret_bytes);
// "2026-11-24T06:00:00Z", "2026-11-24 06:00 +0100", "2026-11-24". A space may replace the T, the
// seconds or the whole time may be omitted, and seconds may have a fraction. Text without a zone is
// local time, and *ret_local is set.
int nl_parse_time(const char *text, uint64_t *ret_ms, bool *ret_local);
// true, yes, on, 1 and false, no, off, 0, in any case.
int nl_parse_bool(const char *text, bool *ret);
// "host:port" or "[v6]:port". The host has at most 253 characters (RFC 1035); *ret_host is owned.
int nl_parse_address(const char *text, char **ret_host, uint16_t *ret_port);
// Normalizes an address to "host:port" or "[v6]:port". Adds `port` if there is none, puts an IPv6
// address in brackets and removes a trailing slash. *ret is owned.
int nl_complete_address(const char *text, uint16_t port, char **ret);
// The default port of a gRPC address.
#define NL_GRPC_PORT 7000

// Returns an environment variable (borrowed), or NULL if it is unset or empty.
const char *nl_environment(const char *name);

#endif
