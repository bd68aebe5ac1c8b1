#include "server/jobs/timezone.h"

#include <glib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/config/timezone.h"

enum { NAME_MAX_BYTES = 64 };

// Accepts only zone names, because GLib would also accept offsets, POSIX rules and paths.
static int is_zone_name(const char *name) {
    size_t n = strspn(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_+-/");
    return name[n] == '\0' && n <= NAME_MAX_BYTES && name[0] >= 'A';
}

struct nl_zone *nl_zone_open(const char *name) {
    int32_t offset_s = 0;
    if (name[0] == '\0' || nl_timezone_offset(name, &offset_s) == NL_OK) {
        return (struct nl_zone *)g_time_zone_new_offset(offset_s);
    }
    return is_zone_name(name) ? (struct nl_zone *)g_time_zone_new_identifier(name) : NULL;
}

void nl_zone_close(struct nl_zone *zone) {
    if (zone != NULL) {
        g_time_zone_unref((GTimeZone *)zone);
    }
}

int32_t nl_zone_offset(void *zone, int64_t utc_s) {
    GTimeZone *of = zone;
    return g_time_zone_get_offset(of, g_time_zone_find_interval(of, G_TIME_TYPE_UNIVERSAL, utc_s));
}
