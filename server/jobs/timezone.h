// Time zones by tz database name ("Europe/Berlin"), which GLib reads from the host, or by fixed
// offset ("UTC+2"). Stored schedules may also hold a POSIX rule such as "CET-1", so nl_zone_open
// accepts those. New names are checked with nl_timezone_exists. Loop thread.
#ifndef NODELINK_SERVER_JOBS_TIMEZONE_H
#define NODELINK_SERVER_JOBS_TIMEZONE_H

#include <stdint.h>

struct nl_zone;

struct nl_zone *nl_zone_open(const char *name);     // "": UTC; NULL: this host has no such zone
void nl_zone_close(struct nl_zone *zone);           // NULL is allowed
int32_t nl_zone_offset(void *zone, int64_t utc_s);  // an nl_cron_offset callback

#endif
