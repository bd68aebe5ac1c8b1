#include "common/config/relative_time.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <time.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/timezone.h"
#include "common/config/value.h"

enum { TEXT_MAX = 64, DAY_S = 86400 };

// Removes `word` and the spaces beside it from the start of *text, if it is there.
static bool take_prefix(const char **text, const char *word) {
    size_t len = strlen(word);
    if (strncasecmp(*text, word, len) != 0) {
        return false;
    }
    *text += len + strspn(*text + len, " ");
    return true;
}

// The same for the end of the text.
static bool take_suffix(char *text, const char *word) {
    size_t len = strlen(text), word_len = strlen(word);
    if (len < word_len || strcasecmp(text + len - word_len, word) != 0) {
        return false;
    }
    for (len -= word_len; len > 0 && text[len - 1] == ' ';) {
        len--;
    }
    text[len] = '\0';
    return true;
}

static bool copy_text(char out[TEXT_MAX], const char *text) {
    return snprintf(out, TEXT_MAX, "%s", text) < TEXT_MAX;
}

// ---- times of day ------------------------------------------------------------

struct time_of_day {
    bool has_day;
    int days;          // after today
    int seconds;       // after midnight; -1: not given
    const char *zone;  // the text's own UTC offset, or NULL
};

// Parses H:MM, HH:MM or HH:MM:SS. Returns the rest of the text, or NULL.
static const char *parse_clock(const char *text, int *ret_s) {
    static const int LIMITS[] = {24, 60, 60}, FACTORS[] = {3600, 60, 1};
    size_t n = 0;
    *ret_s = 0;
    for (; n < 3 && (n == 0 || *text == ':'); n++) {
        text += n > 0;
        int value = 0, digits = 0;
        for (; digits < 2 && nl_text_is_digit(*text); digits++) {
            value = value * 10 + *text++ - '0';
        }
        if (digits < (n == 0 ? 1 : 2) || value >= LIMITS[n]) {
            return NULL;
        }
        *ret_s += value * FACTORS[n];
    }
    return n > 1 ? text : NULL;
}

// *ret points into `text`, which is shortened.
static bool split_time_of_day(char *text, struct time_of_day *ret) {
    static const char *const DAYS[] = {"yesterday", "today", "tomorrow"};
    const char *rest = text;
    int32_t offset_s;
    *ret = (struct time_of_day){.seconds = -1};
    for (int i = 0; i < 3 && !ret->has_day; i++) {
        ret->has_day = take_prefix(&rest, DAYS[i]) || take_suffix(text, DAYS[i]);
        ret->days = ret->has_day ? i - 1 : 0;
    }
    if (*rest == '\0') {
        return ret->has_day;
    }
    rest = parse_clock(rest, &ret->seconds);
    if (rest == NULL) {
        return false;
    }
    rest += strspn(rest, " ");
    if (*rest == '\0') {
        return true;
    }
    ret->zone = strcasecmp(rest, "Z") == 0 ? "UTC" : rest;
    return nl_timezone_offset(ret->zone, &offset_s) == NL_OK;
}

// Converts a reading of the zone's clocks, given as seconds since 1970.
static int convert_civil_time(time_t civil_s, const char *zone, enum nl_day_rule rule,
                              uint64_t *ret_ms) {
    char text[TEXT_MAX];
    struct tm tm;
    bool local;
    if (gmtime_r(&civil_s, &tm) == NULL || strftime(text, sizeof text, "%F %T", &tm) == 0) {
        return NL_EINVAL;
    }
    int rv = nl_timezone_parse_time(text, zone, ret_ms);
    // A filter or a deadline may name a skipped time: some zones skip the midnight of "today".
    if (rv == NL_EGAP && zone == NULL && rule != NL_DAY_NEXT) {
        return nl_parse_time(text, ret_ms, &local);
    }
    return rv;
}

int nl_parse_time_of_day(const char *text, const char *zone, enum nl_day_rule rule, uint64_t now_ms,
                         uint64_t *ret_ms) {
    char copy[TEXT_MAX];
    struct time_of_day t;
    int32_t offset_s;
    if (!copy_text(copy, text) || !split_time_of_day(copy, &t) ||
        (t.seconds < 0 && rule != NL_DAY_LATEST)) {
        return NL_EINVAL;
    }
    zone = t.zone != NULL ? t.zone : zone;
    int rv = nl_timezone_offset_at(zone, (int64_t)(now_ms / 1000), &offset_s);
    if (rv != NL_OK) {
        return rv;
    }
    // Count days on the zone's calendar, because a day does not always have 24 hours.
    time_t civil_now_s = (time_t)(now_ms / 1000) + offset_s;
    time_t civil_s = (civil_now_s / DAY_S + t.days) * DAY_S + (t.seconds > 0 ? t.seconds : 0);
    if (!t.has_day && rule == NL_DAY_LATEST && civil_s > civil_now_s) {
        civil_s -= DAY_S;
    } else if (!t.has_day && rule == NL_DAY_NEXT && civil_s <= civil_now_s) {
        civil_s += DAY_S;
    }
    return convert_civil_time(civil_s, zone, rule, ret_ms);
}

// ---- durations ---------------------------------------------------------------

// Also accepts the units that journalctl and at(1) know. nl_parse_duration_ms cannot learn them:
// it parses selectors, which nodes of different versions must evaluate alike.
static int parse_span(const char *text, uint64_t *ret_ms) {
    static const struct {
        const char *name;
        uint64_t seconds;
    } UNITS[] = {{"second", 1},    {"seconds", 1},      {"secs", 1},
                 {"minute", 60},   {"minutes", 60},     {"mins", 60},
                 {"w", 7 * DAY_S}, {"week", 7 * DAY_S}, {"weeks", 7 * DAY_S}};
    char number[TEXT_MAX];
    for (size_t i = 0; i < sizeof UNITS / sizeof *UNITS; i++) {
        uint64_t n;
        if (copy_text(number, text) && take_suffix(number, UNITS[i].name) &&
            nl_parse_u64(number, &n) == NL_OK && n <= UINT32_MAX) {
            *ret_ms = n * UNITS[i].seconds * 1000;
            return NL_OK;
        }
    }
    return nl_parse_duration_ms(text, ret_ms);
}

static int parse_time_ago(const char *text, uint64_t *ret_ms) {
    char copy[TEXT_MAX];
    const char *span = copy;
    if (!copy_text(copy, text)) {
        return NL_EINVAL;
    }
    bool from_now = take_prefix(&span, "now");
    if (from_now && *span == '\0') {
        *ret_ms = 0;
        return NL_OK;
    }
    if (take_prefix(&span, "-")) {
        return parse_span(span, ret_ms);
    }
    (void)take_suffix(copy, " ago");
    return from_now ? NL_EINVAL : parse_span(copy, ret_ms);
}

int nl_parse_past_time(const char *text, uint64_t now_ms, uint64_t *ret_ms) {
    uint64_t ago_ms;
    if (parse_time_ago(text, &ago_ms) != NL_OK) {
        return nl_parse_time_of_day(text, NULL, NL_DAY_LATEST, now_ms, ret_ms);
    }
    *ret_ms = ago_ms < now_ms ? now_ms - ago_ms : 1;
    return NL_OK;
}

void nl_period_fit_end(const char *until, uint64_t now_ms, uint64_t since_ms, uint64_t *until_ms) {
    if (until != NULL && *until_ms < since_ms) {
        (void)nl_parse_time_of_day(until, NULL, NL_DAY_NEXT, now_ms, until_ms);
    }
}

int nl_parse_delay_ms(const char *text, uint64_t *ret_ms) {
    if (take_prefix(&text, "in ")) {
        return parse_span(text, ret_ms);
    }
    bool from_now = take_prefix(&text, "now");
    return take_prefix(&text, "+") || !from_now ? parse_span(text, ret_ms) : NL_EINVAL;
}
