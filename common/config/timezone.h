// Time zones as users name them: an IANA name ("Europe/Berlin") or a fixed offset ("UTC+2").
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
// zone skips that time. NULL means the local time zone. Any other changes TZ temporarily, so no
// other thread may be running.
int nl_timezone_parse_time(const char *text, const char *zone, uint64_t *ret_ms);
// Finds how many seconds `zone` is ahead of UTC at that time. NULL means the local time zone.
// NL_ENOTFOUND: no such zone. Changes TZ in the same way.
int nl_timezone_offset_at(const char *zone, int64_t utc_s, int32_t *ret_s);

#endif
