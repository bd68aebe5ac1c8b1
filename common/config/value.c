#include "common/config/value.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

#include "common/base/err.h"

// ---- numbers with units ------------------------------------------------------

struct unit {
    const char *name;
    uint64_t factor;
};

static bool add_digit(uint64_t *value, char digit) {
    uint64_t d = (uint64_t)(digit - '0');
    if (*value > (UINT64_MAX - d) / 10) {
        return false;
    }
    *value = *value * 10 + d;
    return true;
}

// Parses "12" or "1.5". *ret gets the digits without the point, and *ret_scale the divisor.
static bool parse_decimal(const char **at, uint64_t *ret, uint64_t *ret_scale) {
    const char *c = *at;
    uint64_t value = 0, scale = 1;
    bool point = false;
    if (*c < '0' || *c > '9') {
        return false;
    }
    for (; (*c >= '0' && *c <= '9') || (*c == '.' && !point); c++) {
        if (*c == '.') {
            point = true;
        } else if (!add_digit(&value, *c) || (point && scale > UINT64_MAX / 10)) {
            return false;
        } else {
            scale *= point ? 10 : 1;
        }
    }
    if (c[-1] == '.') {
        return false;
    }
    *at = c;
    *ret = value;
    *ret_scale = scale;
    return true;
}

static const struct unit *parse_unit(const struct unit *units, const char **at) {
    size_t len = 0;
    while (isalpha((unsigned char)(*at)[len])) {
        len++;
    }
    for (; units->name != NULL; units++) {
        if (strlen(units->name) == len && strncasecmp(units->name, *at, len) == 0) {
            *at += len;
            return units;
        }
    }
    return NULL;
}

// Parses parts with decreasing units, such as "1h30m". Fractions of the smallest unit are rejected.
static int parse_number_with_units(const char *text, const struct unit *units, uint64_t *ret) {
    uint64_t sum = 0, last = UINT64_MAX;
    do {
        uint64_t value = 0, scale = 1;
        if (!parse_decimal(&text, &value, &scale)) {
            return NL_EINVAL;
        }
        text += strspn(text, " ");
        const struct unit *unit = parse_unit(units, &text);
        bool alone = last == UINT64_MAX && *text == '\0';
        uint64_t factor = unit != NULL ? unit->factor : 0;
        if (factor == 0 || (unit->name[0] == '\0' && !alone) || factor >= last ||
            value > UINT64_MAX / factor || value * factor % scale != 0) {
            return NL_EINVAL;
        }
        value = value * factor / scale;
        if (sum > UINT64_MAX - value) {
            return NL_EINVAL;
        }
        sum += value;
        last = factor;
        text += strspn(text, " ");
    } while (*text != '\0');
    *ret = sum;
    return NL_OK;
}

int nl_parse_duration_ms(const char *text, uint64_t *ret_ms) {
    static const struct unit units[] = {
        {"ms", 1},      {"s", 1000},        {"sec", 1000},   {"m", 60000},      {"min", 60000},
        {"h", 3600000}, {"hour", 3600000},  {"d", 86400000}, {"day", 86400000}, {"hours", 3600000},
        {"", 1000},     {"days", 86400000}, {NULL, 0}};
    return parse_number_with_units(text, units, ret_ms);
}

int nl_parse_size(const char *text, uint64_t *ret_bytes) {
    static const struct unit units[] = {{"", 1},
                                        {"b", 1},
                                        {"k", 1ull << 10},
                                        {"kb", 1ull << 10},
                                        {"kib", 1ull << 10},
                                        {"m", 1ull << 20},
                                        {"mb", 1ull << 20},
                                        {"mib", 1ull << 20},
                                        {"g", 1ull << 30},
                                        {"gb", 1ull << 30},
                                        {"gib", 1ull << 30},
                                        {"t", 1ull << 40},
                                        {"tb", 1ull << 40},
                                        {"tib", 1ull << 40},
                                        {NULL, 0}};
    return parse_number_with_units(text, units, ret_bytes);
}

// ---- times -------------------------------------------------------------------

// Parses a UTC offset such as "Z", "+01:00", "+0100" or "+01", which must be the whole text.
static bool parse_utc_offset(const char *text, long *ret_s) {
    unsigned hours = 0, minutes = 0;
    int used = 0;
    *ret_s = 0;
    if (strcasecmp(text, "Z") == 0) {
        return true;
    }
    if ((text[0] != '+' && text[0] != '-') || sscanf(text + 1, "%2u%n", &hours, &used) != 1 ||
        used != 2) {
        return false;
    }
    const char *rest = text + 3 + (text[3] == ':');
    if (*rest != '\0' &&
        (sscanf(rest, "%2u%n", &minutes, &used) != 1 || used != 2 || rest[2] != '\0')) {
        return false;
    }
    *ret_s = (long)(hours * 3600 + minutes * 60) * (text[0] == '-' ? -1 : 1);
    bool half = text[3] == ':' && *rest == '\0';
    return hours <= 14 && minutes <= 59 && !half;
}

// Parses an optional ".123456789", truncated to milliseconds. Returns the rest of the text, or NULL
// for a point without digits.
static const char *parse_second_fraction(const char *text, unsigned *ret_ms) {
    unsigned unit = 100;
    *ret_ms = 0;
    if (*text != '.') {
        return text;
    }
    const char *c = text + 1;
    for (; *c >= '0' && *c <= '9'; c++, unit /= 10) {
        *ret_ms += (unsigned)(*c - '0') * unit;
    }
    return c > text + 1 ? c : NULL;
}

int nl_parse_time(const char *text, uint64_t *ret_ms, bool *ret_local) {
    struct tm tm = {.tm_isdst = -1};
    long offset = 0;
    unsigned ms = 0;
    const char *rest = strptime(text, "%Y-%m-%d", &tm);
    if (rest == NULL) {
        return NL_EINVAL;
    }
    if (*rest == 'T' || *rest == 't' || (*rest == ' ' && rest[1] >= '0' && rest[1] <= '9')) {
        rest = strptime(rest + 1, "%H:%M", &tm);
        if (rest != NULL && *rest == ':') {
            rest = strptime(rest, ":%S", &tm);
            rest = rest != NULL ? parse_second_fraction(rest, &ms) : NULL;
        }
    }
    if (rest == NULL) {
        return NL_EINVAL;
    }
    rest += strspn(rest, " ");
    bool local = *rest == '\0';
    if (!local && !parse_utc_offset(rest, &offset)) {
        return NL_EINVAL;
    }
    int day = tm.tm_mday;
    time_t at = local ? mktime(&tm) : timegm(&tm);
    // Also reject days that do not exist, such as February 30.
    if (at <= 0 || at < offset || tm.tm_mday != day) {
        return NL_EINVAL;
    }
    *ret_ms = (uint64_t)(at - offset) * 1000 + ms;
    *ret_local = local;
    return NL_OK;
}

int nl_parse_bool(const char *text, bool *ret) {
    static const char *const yes[] = {"true", "yes", "on", "1"};
    static const char *const no[] = {"false", "no", "off", "0"};
    for (size_t i = 0; i < 4; i++) {
        if (strcasecmp(text, yes[i]) == 0 || strcasecmp(text, no[i]) == 0) {
            *ret = strcasecmp(text, yes[i]) == 0;
            return NL_OK;
        }
    }
    return NL_EINVAL;
}

// ---- addresses ---------------------------------------------------------------

enum { HOST_MAX = 253 };

static bool host_char_ok(char c, bool v6) {
    return isalnum((unsigned char)c) || strchr(v6 ? ":.%-_" : ".-_", c) != NULL;
}

int nl_parse_address(const char *text, char **ret_host, uint16_t *ret_port) {
    bool v6 = text[0] == '[';
    const char *host = v6 ? text + 1 : text;
    const char *end = strchr(host, v6 ? ']' : ':');
    if (end == NULL || end == host || end - host > HOST_MAX) {
        return NL_EINVAL;
    }
    for (const char *p = host; p < end; p++) {
        if (!host_char_ok(*p, v6)) {
            return NL_EINVAL;
        }
    }
    const char *colon = v6 ? end + 1 : end;
    uint64_t port = 0;
    if (*colon != ':' || nl_parse_u64(colon + 1, &port) != NL_OK || port > UINT16_MAX) {
        return NL_EINVAL;
    }
    char *copy = strndup(host, (size_t)(end - host));
    if (copy == NULL) {
        return NL_ENOMEM;
    }
    *ret_host = copy;
    *ret_port = (uint16_t)port;
    return NL_OK;
}

int nl_complete_address(const char *text, uint16_t port, char **ret) {
    size_t len = strlen(text), colons = 0;
    len -= len > 0 && text[len - 1] == '/';
    for (size_t i = 0; i < len; i++) {
        colons += text[i] == ':';
    }
    bool bare_v6 = text[0] != '[' && colons > 1;
    bool has_port = text[0] == '[' ? text[len - 1] != ']' : colons == 1;
    char *address = NULL, *host = NULL, end[8] = "";
    if (!has_port) {
        snprintf(end, sizeof end, ":%u", port);
    }
    if (asprintf(&address, "%s%.*s%s%s", bare_v6 ? "[" : "", (int)len, text, bare_v6 ? "]" : "",
                 end) < 0) {
        return NL_ENOMEM;
    }
    int rv = nl_parse_address(address, &host, &port);
    free(host);
    if (rv != NL_OK || port == 0) {
        free(address);
        return rv != NL_OK ? rv : NL_EINVAL;
    }
    *ret = address;
    return NL_OK;
}

const char *nl_environment(const char *name) {
    const char *value = getenv(name);
    return value != NULL && *value != '\0' ? value : NULL;
}
