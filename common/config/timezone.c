#include "common/config/timezone.h"

#include <glib.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>
#include <time.h>

#include "common/base/err.h"
#include "common/config/value.h"

enum { MINUTE_S = 60, HOUR_S = 3600, DAY_S = 86400, NAME_LEN_MAX = 64, TIME_LEN_MAX = 64 };
enum { WEST_MAX_S = 12 * HOUR_S, EAST_MAX_S = 14 * HOUR_S };
enum { TZIF_HEADER = 44, TZIF_COUNTS_AT = 20, CACHED_MAX = 1024 };

struct nl_zone {
    GTimeZone *zone;
    GTimeZone *rule;  // replaces `zone` from rule_from_s on; or NULL
    int64_t rule_from_s;
    struct stat file;  // as it was when the zone was read
};

// ---- fixed offsets -----------------------------------------------------------

static int parse_digits(const char *digits, size_t len) {
    return len == 1 ? digits[0] - '0' : (digits[0] - '0') * 10 + digits[1] - '0';
}

int nl_timezone_offset(const char *text, int32_t *ret_s) {
    static const char digits[] = "0123456789";
    bool named = strncasecmp(text, "UTC", 3) == 0 || strncasecmp(text, "GMT", 3) == 0;
    const char *sign = named ? text + 3 : text;
    if (named && *sign == '\0') {
        *ret_s = 0;
        return NL_OK;
    }
    if (*sign != '+' && *sign != '-') {
        return NL_EINVAL;
    }
    size_t len = strspn(sign + 1, digits), hours_len = len == 4 ? 2 : len;
    const char *minutes = sign + 1 + hours_len;
    bool has_minutes = *minutes != '\0';
    minutes += *minutes == ':';
    if (hours_len < 1 || hours_len > 2 ||
        (has_minutes && (strspn(minutes, digits) != 2 || minutes[2] != '\0' || *minutes > '5'))) {
        return NL_EINVAL;
    }
    int seconds = parse_digits(sign + 1, hours_len) * HOUR_S +
                  (has_minutes ? parse_digits(minutes, 2) * MINUTE_S : 0);
    if (seconds > (*sign == '-' ? WEST_MAX_S : EAST_MAX_S)) {
        return NL_EINVAL;
    }
    *ret_s = *sign == '-' ? -seconds : seconds;
    return NL_OK;
}

// ---- the rule at the end of a zone file --------------------------------------
//
// A zone file lists transitions, and ends with a POSIX rule for all later times (RFC 8536). Files
// from `zic -b slim` rely on that rule for the present. GLib takes a daylight saving offset of 0
// for a missing one, so it misreads "IST-1GMT0,..." (Europe/Dublin) by two hours.

static uint64_t read_big_endian(const char *at, size_t len) {
    uint64_t value = 0;
    for (size_t i = 0; i < len; i++) {
        value = value << 8 | (uint8_t)at[i];
    }
    return value;
}

// Returns the size of a header and its data block, and gets the number of its transitions.
static uint64_t block_size(const char *header, uint64_t time_size, uint64_t *ret_transitions) {
    enum { UT_FLAGS, STANDARD_FLAGS, LEAPS, TRANSITIONS, TYPES, CHARACTERS, COUNTS };
    uint64_t n[COUNTS];
    for (size_t i = 0; i < COUNTS; i++) {
        n[i] = read_big_endian(header + TZIF_COUNTS_AT + 4 * i, 4);
    }
    *ret_transitions = n[TRANSITIONS];
    return TZIF_HEADER + n[TRANSITIONS] * (time_size + 1) + n[TYPES] * 6 + n[CHARACTERS] +
           n[LEAPS] * (time_size + 4) + n[STANDARD_FLAGS] + n[UT_FLAGS];
}

// Returns the rule, which points into `file`, and gets the time from which it applies. Returns NULL
// if the file has none.
static char *find_rule(char *file, size_t len, int64_t *ret_from_s) {
    uint64_t n = 0;
    uint64_t second = len >= TZIF_HEADER ? block_size(file, 4, &n) : len;
    if (second + TZIF_HEADER > len) {
        return NULL;
    }
    uint64_t footer = second + block_size(file + second, 8, &n);
    if (footer >= len) {
        return NULL;
    }
    const char *times = file + second + TZIF_HEADER;
    *ret_from_s = n > 0 ? (int64_t)read_big_endian(times + 8 * (n - 1), 8) : INT64_MIN;
    return g_strstrip(file + footer);
}

// Returns the length of the abbreviation at the start of `text`, such as "IST" or "<+01>".
static size_t abbreviation_len(const char *text) {
    size_t quoted = strcspn(text, ">");
    return text[0] == '<' && text[quoted] == '>' ? quoted + 1 : strcspn(text, "+-0123456789,");
}

// If GLib would misread the rule, returns an equivalent one in which standard time and daylight
// saving time have changed places. Otherwise returns NULL.
static GTimeZone *open_swapped_rule(const char *rule) {
    const char *offset = rule + abbreviation_len(rule);
    const char *dst = offset + strspn(offset, "+-0123456789:");
    const char *dst_offset = dst + abbreviation_len(dst);
    if (!g_str_has_prefix(dst_offset, "0,")) {
        return NULL;
    }
    const char *start = dst_offset + 1, *end = strrchr(start, ',');
    char *swapped = g_strdup_printf("%.*s%.*s%s%.*s", (int)(start - dst), dst, (int)(dst - rule),
                                    rule, end, (int)(end - start), start);
    GTimeZone *zone = g_time_zone_new_identifier(swapped);
    g_free(swapped);
    return zone;
}

static void correct_rule(struct nl_zone *zone, const char *path) {
    char *file = NULL;
    gsize len = 0;
    if (g_file_get_contents(path, &file, &len, NULL)) {
        const char *rule = find_rule(file, len, &zone->rule_from_s);
        zone->rule = rule != NULL ? open_swapped_rule(rule) : NULL;
    }
    g_free(file);
}

// ---- zones -------------------------------------------------------------------

// Accepts only zone names, because GLib would also accept offsets, POSIX rules and paths.
static bool is_zone_name(const char *name) {
    size_t n = strspn(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_+-/");
    return name[n] == '\0' && n <= NAME_LEN_MAX && name[0] >= 'A';
}

static char *zone_path(const char *name) {
    const char *dir = g_getenv("TZDIR");
    return g_build_filename(dir != NULL ? dir : "/usr/share/zoneinfo", name, NULL);
}

// Zone names start with a capital letter. That excludes "localtime", which differs between hosts,
// and the "right/" zones, which count leap seconds.
bool nl_timezone_exists(const char *text) {
    int32_t offset_s;
    if (nl_timezone_offset(text, &offset_s) == NL_OK) {
        return true;
    }
    g_autofree char *path = zone_path(text);
    bool has_file = g_ascii_isupper(text[0]) && strcmp(text, "Factory") != 0 &&
                    g_file_test(path, G_FILE_TEST_IS_REGULAR);
    struct nl_zone *zone = has_file ? nl_zone_open(text) : nullptr;
    nl_zone_close(zone);
    return zone != nullptr;
}

static void clear_zone(void *item) {
    const struct nl_zone *zone = item;
    if (zone->rule != NULL) {
        g_time_zone_unref(zone->rule);
    }
    g_time_zone_unref(zone->zone);
}

static void release_zone(void *zone) {
    g_rc_box_release_full(zone, clear_zone);
}

// Takes over `of`. Returns NULL if that is NULL.
static struct nl_zone *new_zone(GTimeZone *of) {
    struct nl_zone *zone = of != NULL ? g_rc_box_new0(struct nl_zone) : NULL;
    if (zone != NULL) {
        zone->zone = of;
    }
    return zone;
}

static bool is_same_file(const struct stat *a, const struct stat *b) {
    return a->st_dev == b->st_dev && a->st_ino == b->st_ino && a->st_size == b->st_size &&
           a->st_ctim.tv_sec == b->st_ctim.tv_sec && a->st_ctim.tv_nsec == b->st_ctim.tv_nsec;
}

// Reading a zone costs much more than finding a due time, so it is kept until its file changes.
static struct nl_zone *open_named_zone(const char *name, const char *path) {
    static GHashTable *cache;
    struct stat file;
    if (cache == NULL) {
        cache = g_hash_table_new_full(g_str_hash, g_str_equal, g_free, release_zone);
    }
    bool has_file = stat(path, &file) == 0;
    struct nl_zone *zone = g_hash_table_lookup(cache, name);
    if (zone != NULL && has_file && is_same_file(&zone->file, &file)) {
        return g_rc_box_acquire(zone);
    }
    g_hash_table_remove(cache, name);  // GLib would return the old zone while it is in use
    zone = new_zone(g_time_zone_new_identifier(name));
    if (zone != NULL && has_file) {
        zone->file = file;
        correct_rule(zone, path);
    }
    if (zone != NULL && has_file && g_hash_table_size(cache) < CACHED_MAX) {
        g_hash_table_insert(cache, g_strdup(name), g_rc_box_acquire(zone));
    }
    return zone;
}

struct nl_zone *nl_zone_open(const char *name) {
    int32_t offset_s = 0;
    if (name[0] == '\0' || nl_timezone_offset(name, &offset_s) == NL_OK) {
        return new_zone(g_time_zone_new_offset(offset_s));
    }
    if (!is_zone_name(name)) {
        return NULL;
    }
    g_autofree char *path = zone_path(name);
    return open_named_zone(name, path);
}

void nl_zone_close(struct nl_zone *zone) {
    if (zone != NULL) {
        release_zone(zone);
    }
}

int32_t nl_zone_offset(void *zone, int64_t utc_s) {
    const struct nl_zone *z = zone;
    GTimeZone *of = z->rule != NULL && utc_s >= z->rule_from_s ? z->rule : z->zone;
    return g_time_zone_get_offset(of, g_time_zone_find_interval(of, G_TIME_TYPE_UNIVERSAL, utc_s));
}

// ---- times in a zone ---------------------------------------------------------

int nl_timezone_offset_at(const char *zone, int64_t utc_s, int32_t *ret_s) {
    if (zone == NULL) {  // ask the C library, as nl_parse_time does
        struct tm tm;
        tzset();
        *ret_s = localtime_r(&(time_t){utc_s}, &tm) != NULL ? (int32_t)tm.tm_gmtoff : 0;
        return NL_OK;
    }
    struct nl_zone *opened = nl_timezone_exists(zone) ? nl_zone_open(zone) : nullptr;
    if (opened == nullptr) {
        return NL_ENOTFOUND;
    }
    *ret_s = nl_zone_offset(opened, utc_s);
    nl_zone_close(opened);
    return NL_OK;
}

// Finds the zone's UTC offset at the first moment at which its clocks show `civil_s`.
static int offset_of_civil_time(const char *zone, int64_t civil_s, int32_t *ret_s) {
    for (int64_t near_s = civil_s - DAY_S; near_s <= civil_s + DAY_S; near_s += 2 * DAY_S) {
        int32_t actual_s;
        int rv = nl_timezone_offset_at(zone, near_s, ret_s);
        rv = rv == NL_OK ? nl_timezone_offset_at(zone, civil_s - *ret_s, &actual_s) : rv;
        if (rv != NL_OK || actual_s == *ret_s) {
            return rv;
        }
    }
    return NL_EGAP;
}

int nl_timezone_parse_time(const char *text, const char *zone, uint64_t *ret_ms) {
    char as_utc[TIME_LEN_MAX + sizeof " Z"];
    uint64_t civil_ms;
    int32_t offset_s;
    bool local;
    if (strlen(text) > TIME_LEN_MAX) {
        return NL_EINVAL;
    }
    snprintf(as_utc, sizeof as_utc, "%s Z", text);
    if (nl_parse_time(as_utc, &civil_ms, &local) != NL_OK) {
        // The text has its own UTC offset, or it is invalid.
        return nl_parse_time(text, ret_ms, &local);
    }
    int rv = offset_of_civil_time(zone, (int64_t)(civil_ms / 1000), &offset_s);
    if (rv != NL_OK) {
        return rv;
    }
    int64_t utc_ms = (int64_t)civil_ms - (int64_t)offset_s * 1000;
    if (utc_ms <= 0) {
        return NL_EINVAL;
    }
    *ret_ms = (uint64_t)utc_ms;
    return NL_OK;
}
