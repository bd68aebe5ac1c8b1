"""The source of a preloaded library that sets a process's clock a year ahead."""

YEAR = 365 * 24 * 3600
AHEAD = f"""
#define _GNU_SOURCE
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t id, struct timespec *ts) {{
    int rv = (int)syscall(SYS_clock_gettime, id, ts);
    ts->tv_sec += id == CLOCK_REALTIME ? {YEAR} : 0;
    return rv;
}}
"""
