// Time zones as users name them: an IANA name ("Europe/Berlin") or a fixed offset ("UTC+2").
// GLib reads named zones from the host. They are cached, so only one thread may use them.
#ifndef NODELINK_COMMON_CONFIG_TIMEZONE_H
#define NODELINK_COMMON_CONFIG_TIMEZONE_H

#include <stdint.h>

// Parses "UTC", "UTC+2", "GMT-3:30", "+05:30" or "-0800" into seconds ahead of UTC. The sign is
// that of ISO 8601, not that of the TZ variable. The range is -12:00 to +14:00. Returns NL_EINVAL
// for any other text.
int nl_timezone_offset(const char *text, int32_t *ret_s);
// Whether the text is an offset, or the name of a zone in this host's time zone database.
bool nl_timezone_exists(const char *text);
// Parses a time like nl_parse_time, but reads one without an offset in `zone`. A time that occurs
// twice means its first occurrence. NL_EINVAL: not a time. NL_ENOTFOUND: no such zone. NL_EGAP: the
// zone skips that time. NULL means the local time zone.
int nl_timezone_parse_time(const char *text, const char *zone, uint64_t *ret_ms);
// Finds how many seconds `zone` is ahead of UTC at that time. NULL means the local time zone.
// NL_ENOTFOUND: no such zone.
int nl_timezone_offset_at(const char *zone, int64_t utc_s, int32_t *ret_s);

// A zone that is open for many lookups. Stored schedules may hold a POSIX rule such as "CET-1", so
// nl_zone_open accepts those too. Check new names with nl_timezone_exists.
struct nl_zone;
struct nl_zone *nl_zone_open(const char *name);     // "": UTC; NULL: this host has no such zone
void nl_zone_close(struct nl_zone *zone);           // NULL is allowed
int32_t nl_zone_offset(void *zone, int64_t utc_s);  // an nl_cron_offset callback

#endif
