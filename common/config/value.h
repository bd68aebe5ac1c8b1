// Values as people write them. One grammar for flags, settings files, the environment and texts in
// JSON; docs/guides/client.md describes it. Any thread.
//
// All return NL_EINVAL on bad text and leave the result alone.
#ifndef NODELINK_COMMON_CONFIG_VALUE_H
#define NODELINK_COMMON_CONFIG_VALUE_H

#include <stdbool.h>
#include <stdint.h>

#include "common/base/text.h"

// "250ms", "10s", "5m", "5min", "1h30m", "1.5h", "2d"; a number alone is seconds.
int nl_parse_duration_ms(const char *text, uint64_t *ret_ms);
// "4096", "64K", "64KB", "64KiB", "512m", "1.5g": units of 1024, in either case.
int nl_parse_size(const char *text, uint64_t *ret_bytes);
// "2026-11-24T06:00:00Z", "2026-11-24 06:00 +0100", "2026-11-24": a blank may stand for the T,
// seconds and time may be missing, and seconds may have a fraction. Without a zone it is local
// time, and *ret_local says so.
int nl_parse_time(const char *text, uint64_t *ret_ms, bool *ret_local);
// true, yes, on, 1 and false, no, off, 0, in any case.
int nl_parse_bool(const char *text, bool *ret);
// "host:port" or "[v6]:port", the host no longer than a DNS name can be (253 characters, RFC 1035);
// out parameters are owned copies.
int nl_parse_address(const char *text, char **ret_host, uint16_t *ret_port);
// The same address as people write it, in that form: without a port it gets this one, a v6 address
// may come without brackets, a slash may stand at the end. Owned.
int nl_complete_address(const char *text, uint16_t port, char **ret);
// A gRPC address without a port means this one.
#define NL_GRPC_PORT 7000

#endif
