#include "common/config/cron.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "common/base/err.h"
#include "common/base/text.h"

enum { MINUTE_S = 60, HOUR_S = 3600, DAY_S = 86400 };
// How many days to search for the next match. The next February 29 may be nine years away, or
// decades away if it must fall on a given weekday.
enum { DAYS_MAX = 41 * 366 };

// ---- parsing -----------------------------------------------------------------

struct field {
    const char *name;
    int min, max;
    const char *const *names;  // names of the values, starting at `min`; or NULL
};

static const char *const MONTHS[] = {"jan", "feb", "mar", "apr", "may", "jun", "jul",
                                     "aug", "sep", "oct", "nov", "dec", NULL};
static const char *const WEEKDAYS[] = {"sun", "mon", "tue", "wed", "thu", "fri", "sat", NULL};
static const struct field FIELDS[] = {
    {"minute", 0, 59, NULL},
    {"hour", 0, 23, NULL},
    {"day of the month", 1, 31, NULL},
    {"month", 1, 12, MONTHS},
    {"day of the week", 0, 7, WEEKDAYS},
};
enum { N_FIELDS = 5, FIELD_SIZE = 256, WEEKDAY = 4 };

// Parses a number or a name. Returns -1 for anything else.
static int parse_value(const struct field *field, const char **at) {
    char *end;
    for (int i = 0; field->names != NULL && field->names[i] != NULL; i++) {
        if (strncasecmp(*at, field->names[i], 3) == 0) {
            *at += 3;
            return field->min + i;
        }
    }
    if (**at < '0' || **at > '9') {
        return -1;
    }
    long value = strtol(*at, &end, 10);
    *at = end;
    return value >= field->min && value <= field->max ? (int)value : -1;
}

static bool parse_step(const char **at, bool many, int *ret) {
    char *end;
    *ret = 1;
    if (**at != '/') {
        return true;
    }
    long step = strtol(*at + 1, &end, 10);
    bool ok = many && (*at)[1] >= '0' && (*at)[1] <= '9' && step > 0 && step < 100;
    *at = end;
    *ret = ok ? (int)step : 1;
    return ok;
}

// Parses "*", "1-5" or "3". The first two may have a step, such as "/2".
static bool parse_range(const struct field *field, const char **at, uint64_t *bits) {
    int first = field->min, last = field->max, step;
    bool many = true;
    if (**at == '*') {
        ++*at;
        last = field == &FIELDS[WEEKDAY] ? 6 : last;
    } else {
        first = last = parse_value(field, at);
        many = **at == '-';
        if (many) {
            ++*at;
            last = parse_value(field, at);
            // "fri-sun" ends on the next Sunday, but "sun-sun" is a single day.
            last = last == 0 && first > 0 && field == &FIELDS[WEEKDAY] ? 7 : last;
        }
    }
    if (first < 0 || last < first || !parse_step(at, many, &step)) {
        return false;
    }
    for (int i = first; i <= last; i += step) {
        *bits |= (uint64_t)1 << i;
    }
    return true;
}

static bool parse_field(const struct field *field, const char *text, uint64_t *ret) {
    const char *at = text;
    for (*ret = 0; parse_range(field, &at, ret); at++) {
        if (*at != ',') {
            return *at == '\0';
        }
    }
    return false;
}

static const char *expand_shorthand(const char *text) {
    static const char *const words[][2] = {{"@hourly", "0 * * * *"},   {"@daily", "0 0 * * *"},
                                           {"@midnight", "0 0 * * *"}, {"@weekly", "0 0 * * 0"},
                                           {"@monthly", "0 0 1 * *"},  {"@yearly", "0 0 1 1 *"},
                                           {"@annually", "0 0 1 1 *"}};
    for (size_t i = 0; i < sizeof words / sizeof words[0]; i++) {
        if (strcmp(text, words[i][0]) == 0) {
            return words[i][1];
        }
    }
    return text;
}

static int set_parse_error(char *error, size_t size, const char *what, const char *text) {
    nl_text_format(error, size, "%s: '%.60s'", what, text);
    return NL_EINVAL;
}

static const char BLANKS[] = " \t\n\v\f\r";

static bool has_long_field(const char *line) {
    size_t len = 0;
    while (*line != '\0' && len < FIELD_SIZE) {
        line += strspn(line, BLANKS);
        len = strcspn(line, BLANKS);
        line += len;
    }
    return len >= FIELD_SIZE;
}

// Splits a cron expression into fields. Returns false unless there are exactly N_FIELDS fields and
// each fits in its buffer.
static bool split_fields(const char *line, char fields[N_FIELDS][FIELD_SIZE]) {
    for (int i = 0; i < N_FIELDS; i++) {
        line += strspn(line, BLANKS);
        size_t len = strcspn(line, BLANKS);
        if (len == 0 || len >= FIELD_SIZE) {
            return false;
        }
        snprintf(fields[i], FIELD_SIZE, "%.*s", (int)len, line);
        line += len;
    }
    return line[strspn(line, BLANKS)] == '\0';
}

int nl_cron_parse(const char *text, struct nl_cron *ret, char *error, size_t error_size) {
    char fields[N_FIELDS][FIELD_SIZE];
    uint64_t bits[N_FIELDS];
    if (strcmp(text, "@reboot") == 0) {
        snprintf(error, error_size,
                 "@reboot is not a time; use --when boot (in YAML, when: boot), which also runs "
                 "when a host joins");
        return NL_EINVAL;
    }
    if (text[0] == '@' && expand_shorthand(text) == text) {
        return set_parse_error(error, error_size,
                               "only @hourly, @daily, @weekly, @monthly and @yearly are supported",
                               text);
    }
    if (has_long_field(text)) {
        snprintf(error, error_size, "a field of a cron line has at most %d characters; use ranges",
                 FIELD_SIZE - 1);
        return NL_EINVAL;
    }
    if (!split_fields(expand_shorthand(text), fields)) {
        return set_parse_error(
            error, error_size,
            "a cron line has five fields: minute, hour, day of the month, month, day of "
            "the week",
            text);
    }
    for (int i = 0; i < N_FIELDS; i++) {
        if (!parse_field(&FIELDS[i], fields[i], &bits[i])) {
            char what[64];
            snprintf(what, sizeof what, "not a valid %s", FIELDS[i].name);
            return set_parse_error(error, error_size, what, fields[i]);
        }
    }
    uint64_t sunday = bits[WEEKDAY] >> 7;
    *ret = (struct nl_cron){
        .minutes = bits[0],
        .hours = (uint32_t)bits[1],
        .days = (uint32_t)bits[2],
        .months = (uint32_t)bits[3],
        .weekdays = (uint32_t)((bits[WEEKDAY] | sunday) & 0x7f),
        .any_day = fields[2][0] == '*',
        .any_weekday = fields[WEEKDAY][0] == '*',
        .follows_clock = fields[0][0] == '*' || fields[1][0] == '*',
    };
    return NL_OK;
}

// ---- days --------------------------------------------------------------------

static int64_t floor_div(int64_t a, int64_t b) {
    return a / b - (a % b < 0);
}

// Converts a number of days since 1970 to a month and a day of the month (H. Hinnant,
// "chrono-compatible low-level date algorithms").
static void civil_from_days(int64_t day, int *month, int *day_of_month) {
    int64_t z = day + 719468, era = floor_div(z, 146097);
    int64_t doe = z - era * 146097;
    int64_t yoe = (doe - doe / 1460 + doe / 36524 - doe / 146096) / 365;
    int64_t doy = doe - (365 * yoe + yoe / 4 - yoe / 100);
    int64_t mp = (5 * doy + 2) / 153;
    *day_of_month = (int)(doy - (153 * mp + 2) / 5 + 1);
    *month = (int)(mp < 10 ? mp + 3 : mp - 9);
}

static bool is_matching_day(const struct nl_cron *c, int64_t day) {
    int month, day_of_month;
    civil_from_days(day, &month, &day_of_month);
    bool by_month = (c->days >> day_of_month & 1) != 0;
    bool by_week = (c->weekdays >> (floor_div(day, 7) * -7 + day + 4) % 7 & 1) != 0;
    return (c->months >> month & 1) != 0 &&
           (c->any_day || c->any_weekday ? by_month && by_week : by_month || by_week);
}

// ---- expressions that follow the clock ---------------------------------------

struct clock {
    nl_cron_offset offset;
    void *zone;
};

static int64_t to_local_time(const struct clock *k, int64_t utc_s) {
    return utc_s + k->offset(k->zone, utc_s);
}

// Advances from `t` as far as possible without the local time passing `local_s`.
static int64_t advance_to_local_time(const struct clock *k, int64_t t, int64_t local_s) {
    int64_t u = local_s - k->offset(k->zone, t);
    int64_t v = local_s - k->offset(k->zone, u);
    u = v < u ? v : u;
    return u > t ? u : t + MINUTE_S;
}

static int64_t next_wildcard_time(const struct nl_cron *c, const struct clock *k, int64_t after_s) {
    int64_t t = floor_div(after_s, MINUTE_S) * MINUTE_S + MINUTE_S;
    while (t < after_s + (int64_t)DAYS_MAX * DAY_S) {
        int64_t l = to_local_time(k, t), day = floor_div(l, DAY_S);
        int64_t hour = (l - day * DAY_S) / HOUR_S, minute = (l - day * DAY_S) % HOUR_S / MINUTE_S;
        if (!is_matching_day(c, day)) {
            t = advance_to_local_time(k, t, (day + 1) * DAY_S);
        } else if ((c->hours >> hour & 1) == 0) {
            t = advance_to_local_time(k, t, day * DAY_S + (hour + 1) * HOUR_S);
        } else if ((c->minutes >> minute & 1) == 0) {
            t += MINUTE_S;
        } else {
            return t;
        }
    }
    return 0;
}

// ---- expressions with fixed times --------------------------------------------

// Returns the end of the daylight saving gap that skips this local time.
static int64_t end_of_dst_gap(const struct clock *k, int64_t local_s) {
    int64_t before = local_s - DAY_S, after = local_s + DAY_S;
    int32_t offset = k->offset(k->zone, before);
    while (after - before > 1) {
        int64_t middle = before + (after - before) / 2;
        if (k->offset(k->zone, middle) == offset) {
            before = middle;
        } else {
            after = middle;
        }
    }
    return after;
}

// Returns the first moment at which the clock shows this local time.
static int64_t local_to_earliest_utc(const struct clock *k, int64_t local_s) {
    int64_t u = local_s - k->offset(k->zone, local_s - DAY_S);
    int64_t v = local_s - k->offset(k->zone, local_s + DAY_S);
    bool at_u = to_local_time(k, u) == local_s, at_v = to_local_time(k, v) == local_s;
    return at_u && (!at_v || u < v) ? u : at_v ? v : end_of_dst_gap(k, local_s);
}

static int64_t first_match_in_day(const struct nl_cron *c, const struct clock *k, int64_t day,
                                  int64_t after_s) {
    for (int hour = 0; hour < 24; hour++) {
        for (int minute = 0; (c->hours >> hour & 1) != 0 && minute < 60; minute++) {
            if ((c->minutes >> minute & 1) == 0) {
                continue;
            }
            int64_t t = local_to_earliest_utc(k, day * DAY_S + hour * HOUR_S + minute * MINUTE_S);
            if (t > after_s) {
                return t;
            }
        }
    }
    return 0;
}

static int64_t next_fixed_time(const struct nl_cron *c, const struct clock *k, int64_t after_s) {
    int64_t first = floor_div(to_local_time(k, after_s), DAY_S) - 1;
    for (int64_t day = first; day < first + DAYS_MAX; day++) {
        int64_t t = is_matching_day(c, day) ? first_match_in_day(c, k, day, after_s) : 0;
        if (t != 0) {
            return t;
        }
    }
    return 0;
}

int64_t nl_cron_next(const struct nl_cron *cron, nl_cron_offset offset, void *zone,
                     int64_t after_s) {
    const struct clock k = {offset, zone};
    return cron->follows_clock ? next_wildcard_time(cron, &k, after_s)
                               : next_fixed_time(cron, &k, after_s);
}
