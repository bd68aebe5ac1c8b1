// Cron expressions, with cronie's rules. Either the day of the month or the weekday has to match,
// unless one of them starts with *. When daylight saving time skips an hour, a fixed time in that
// hour runs right after it. When an hour repeats, a fixed time runs once. An expression with * as
// its hour or minute runs whenever the local clock matches.
//
// These functions have no side effects, apart from calling the caller's time zone callback.
#ifndef NODELINK_COMMON_CONFIG_CRON_H
#define NODELINK_COMMON_CONFIG_CRON_H

#include <stddef.h>
#include <stdint.h>

struct nl_cron {
    uint64_t minutes;
    uint32_t hours, days, months, weekdays;  // bit sets; Sunday is 0
    bool any_day, any_weekday, follows_clock;
};

// Parses a cron expression. Returns NL_EINVAL with a message if it is invalid.
int nl_cron_parse(const char *text, struct nl_cron *ret, char *error, size_t error_size);

// Returns the zone's offset from UTC at that time, in seconds.
typedef int32_t (*nl_cron_offset)(void *zone, int64_t utc_s);
// The first matching time after `after_s`, in seconds since 1970; 0: there is none.
int64_t nl_cron_next(const struct nl_cron *cron, nl_cron_offset offset, void *zone,
                     int64_t after_s);

#endif
