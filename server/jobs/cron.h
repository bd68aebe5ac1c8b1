// Times of a cron line, by the rules of cronie: days of the month and of the week add up unless one
// of them begins with *; what names fixed hours and minutes runs right after an hour that is left
// out in spring, and once in the doubled one of autumn; a line with * in either follows the clock.
//
// Pure, besides what the caller's function looks up.
#ifndef NODELINK_SERVER_JOBS_CRON_H
#define NODELINK_SERVER_JOBS_CRON_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct nl_cron {
    uint64_t minutes;
    uint32_t hours, days, months, weekdays;  // bits; Sunday is 0
    bool any_day, any_weekday, follows_clock;
};

// NL_EINVAL: error says what is wrong.
int nl_cron_parse(const char *text, struct nl_cron *ret, char *error, size_t error_size);

// How much a zone is ahead of UTC at that time, in seconds.
typedef int32_t (*nl_cron_offset)(void *zone, int64_t utc_s);
// The first time after `after_s`, in seconds since 1970; 0: it never comes.
int64_t nl_cron_next(const struct nl_cron *cron, nl_cron_offset offset, void *zone,
                     int64_t after_s);

#endif
