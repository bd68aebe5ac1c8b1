#include "server/jobs/timezone.h"

#include <glib.h>
#include <string.h>
#include <sys/stat.h>

#include "common/base/err.h"
#include "common/config/timezone.h"

enum { NAME_MAX_BYTES = 64, TZIF_HEADER = 44, TZIF_COUNTS_AT = 20, CACHED_MAX = 1024 };

struct nl_zone {
    GTimeZone *zone;
    GTimeZone *rule;  // replaces `zone` from rule_from_s on; or NULL
    int64_t rule_from_s;
    struct stat file;  // as it was when the zone was read
};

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
static int is_zone_name(const char *name) {
    size_t n = strspn(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_+-/");
    return name[n] == '\0' && n <= NAME_MAX_BYTES && name[0] >= 'A';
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
    const char *dir = g_getenv("TZDIR");
    char *path = g_build_filename(dir != NULL ? dir : "/usr/share/zoneinfo", name, NULL);
    struct nl_zone *zone = open_named_zone(name, path);
    g_free(path);
    return zone;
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
