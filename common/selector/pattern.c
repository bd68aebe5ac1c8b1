#include "common/selector/pattern.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"

enum { DIGITS_MAX = 18, ID_MAX = 128 };

struct reader {
    const char *text;
    size_t len, at;
    char *error;
    size_t error_size;
};

static bool is_letter(char c) {
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z');
}

static bool is_id_character(char c) {
    return nl_text_is_digit(c) || is_letter(c) || (c != '\0' && strchr("._:-", c) != NULL);
}

// Returns the next character without consuming it, or NUL at the end of the text.
static char peek_char(const struct reader *r) {
    char next = '\0';
    if (r->at < r->len) {
        next = r->text[r->at];
    }
    return next;
}

// ---- reading ---------------------------------------------------------------

// Appends a zeroed element to the array and returns it, or NULL if memory runs out.
static void *append_element(void **array, size_t *n, size_t size) {
    // Double the capacity, because a bracket may list thousands of numbers.
    if ((*n & (*n - 1)) == 0) {
        void *larger = realloc(*array, (*n == 0 ? 1 : 2 * *n) * size);
        if (larger == NULL) {
            return NULL;
        }
        *array = larger;
    }
    void *item = (char *)*array + (*n)++ * size;
    memset(item, 0, size);
    return item;
}

// Reads a number or a letter. *ret_len is its length in characters.
static int read_range_value(struct reader *r, uint64_t *ret, size_t *ret_len) {
    size_t begin = r->at;
    bool letter = is_letter(peek_char(r));
    *ret = 0;
    while (letter ? is_letter(peek_char(r)) : nl_text_is_digit(peek_char(r))) {
        char c = r->text[r->at++];
        *ret = letter ? (unsigned char)c : *ret * 10 + (uint64_t)(c - '0');
    }
    *ret_len = r->at - begin;
    if (*ret_len > 0 && *ret_len <= (letter ? 1 : DIGITS_MAX)) {
        return NL_OK;
    }
    r->at = begin;
    if (*ret_len > DIGITS_MAX && !letter) {
        snprintf(r->error, r->error_size, "a number has at most %d digits", DIGITS_MAX);
    } else {
        snprintf(r->error, r->error_size,
                 "brackets must contain numbers or single letters, as in [1-3,9] or [a-c]");
    }
    return NL_EINVAL;
}

static int check_range(struct reader *r, const char *from, size_t from_len, const char *to,
                       size_t to_len, const struct nl_range *range) {
    bool padded = (*from == '0' && from_len > 1) || (*to == '0' && to_len > 1);
    if (is_letter(*from) != is_letter(*to) || (is_letter(*from) && (*from ^ *to) & 0x20)) {
        snprintf(r->error, r->error_size, "'%c' to '%c' is not a valid range", *from, *to);
    } else if (range->to < range->from) {
        snprintf(r->error, r->error_size, "%.*s-%.*s runs backwards", (int)from_len, from,
                 (int)to_len, to);
    } else if (padded && from_len != to_len) {
        snprintf(r->error, r->error_size,
                 "%.*s and %.*s differ in width; with leading zeros, both need the same number of "
                 "digits",
                 (int)from_len, from, (int)to_len, to);
    } else {
        return NL_OK;
    }
    return NL_EINVAL;
}

// Parses one range inside brackets, such as "7", "1-9", "01-20" or "1-9/4".
static int read_range(struct reader *r, struct nl_range *range) {
    const char *from = r->text + r->at, *to = from;
    size_t begin = r->at, from_len, to_len, step_len;
    int rv = read_range_value(r, &range->from, &from_len);
    range->to = range->from;
    range->step = 1;
    to_len = from_len;
    if (rv == NL_OK && peek_char(r) == '-') {
        to = r->text + ++r->at;
        rv = read_range_value(r, &range->to, &to_len);
        if (rv == NL_OK && peek_char(r) == '/') {
            r->at++;
            rv = read_range_value(r, &range->step, &step_len);
            if (rv == NL_OK && (range->step == 0 || !nl_text_is_digit(r->text[r->at - 1]))) {
                r->at -= step_len;
                snprintf(r->error, r->error_size, "expected a step after /, as in [1-9/4]");
                rv = NL_EINVAL;
            }
        }
    }
    if (rv != NL_OK) {
        return rv;
    }
    range->letters = is_letter(*from);
    range->width = !range->letters && from_len > 1 && *from == '0' ? (uint8_t)from_len : 0;
    rv = check_range(r, from, from_len, to, to_len, range);
    r->at = rv == NL_OK ? r->at : begin;
    return rv;
}

static int read_bracket_set(struct reader *r, struct nl_pattern *p, struct nl_part *part) {
    size_t begin = r->at++;
    part->first = p->n_ranges;
    do {
        struct nl_range *range =
            append_element((void **)&p->ranges, &p->n_ranges, sizeof *p->ranges);
        int rv = range != NULL ? read_range(r, range) : NL_ENOMEM;
        if (rv != NL_OK) {
            return rv;
        }
    } while (peek_char(r) == ',' && r->at++ < r->len);
    part->n = p->n_ranges - part->first;
    if (peek_char(r) != ']') {
        bool open = r->at == r->len;
        snprintf(
            r->error, r->error_size,
            open ? "this [ has no ]" : "brackets must contain numbers, as in [1-3,9] or [1-9/4]");
        r->at = open ? begin : r->at;
        return NL_EINVAL;
    }
    r->at++;
    return NL_OK;
}

static int read_literal_text(struct reader *r, struct nl_part *part) {
    part->text = r->text + r->at;
    while (is_id_character(peek_char(r))) {
        r->at++;
    }
    part->len = (size_t)(r->text + r->at - part->text);
    if (part->len == 0) {
        char c = peek_char(r);
        bool shown = c > ' ' && c < 0x7f;
        snprintf(r->error, r->error_size, "%s%.1s%s is not allowed in an agent id",
                 shown ? "'" : "", shown ? &c : "",
                 shown      ? "'"
                 : c == ' ' ? "a blank"
                            : "this character");
        return NL_EINVAL;
    }
    return NL_OK;
}

int nl_pattern_parse(const char *text, size_t len, struct nl_pattern *ret, size_t *ret_at,
                     char *error, size_t error_size) {
    struct reader r = {.text = text, .len = len, .error = error, .error_size = error_size};
    int rv = NL_OK;
    *ret = (struct nl_pattern){0};
    while (rv == NL_OK && r.at < len) {
        struct nl_part *part =
            append_element((void **)&ret->parts, &ret->n_parts, sizeof *ret->parts);
        if (part == NULL) {
            return NL_ENOMEM;
        }
        char c = text[r.at];
        if (c == '*' || c == '?') {
            part->kind = c == '*' ? NL_PART_ANY : NL_PART_ONE;
            ret->wild = true;
            r.at++;
        } else if (c == '[') {
            part->kind = NL_PART_SET;
            rv = read_bracket_set(&r, ret, part);
        } else {
            rv = read_literal_text(&r, part);
        }
    }
    *ret_at = r.at;
    return rv;
}

void nl_pattern_close(struct nl_pattern *p) {
    free(p->parts);
    free(p->ranges);
    *p = (struct nl_pattern){0};
}

// ---- matching --------------------------------------------------------------

static bool in_range(const struct nl_range *range, const char *text, size_t len, uint64_t value) {
    if (range->letters) {
        value = (unsigned char)*text;
    }
    bool written = range->letters             ? len == 1 && is_letter(*text)
                   : !nl_text_is_digit(*text) ? false
                   : range->width > 0         ? len == range->width
                                              : len == 1 || *text != '0';
    return written && value >= range->from && value <= range->to &&
           (value - range->from) % range->step == 0;
}

// Matches the bracketed set against the id from position `at`, and marks in `ends` every position
// at which a match can end.
static void match_set(const struct nl_pattern *p, const struct nl_part *part, const char *id,
                      size_t at, bool *ends) {
    uint64_t value = 0;
    for (size_t len = 1; len <= DIGITS_MAX && id[at + len - 1] != '\0'; len++) {
        char c = id[at + len - 1];
        if (!nl_text_is_digit(c) && len > 1) {
            return;
        }
        value = value * 10 + (uint64_t)(nl_text_is_digit(c) ? c - '0' : 0);
        for (size_t i = 0; i < part->n && !ends[at + len]; i++) {
            ends[at + len] = in_range(&p->ranges[part->first + i], id + at, len, value);
        }
        if (!nl_text_is_digit(c)) {
            return;
        }
    }
}

// Matches one part of the pattern. `from` marks the positions in the id at which the previous parts
// can end. The function marks in `to` the positions at which this part can end.
static void match_part(const struct nl_pattern *p, const struct nl_part *part, const char *id,
                       size_t len, const bool *from, bool *to) {
    const bool *first = memchr(from, true, len + 1);
    for (size_t at = (size_t)(first - from); at <= len; at++) {
        if (part->kind == NL_PART_ANY) {
            to[at] = true;
        } else if (!from[at]) {
            continue;
        } else if (part->kind == NL_PART_SET) {
            match_set(p, part, id, at, to);
        } else if (part->kind == NL_PART_ONE) {
            to[at + 1] = at < len;
        } else if (len - at >= part->len && memcmp(id + at, part->text, part->len) == 0) {
            to[at + part->len] = true;
        }
    }
}

static bool match_parts(const struct nl_pattern *p, const char *id, size_t len) {
    bool reach[2][ID_MAX + 2] = {{true}};
    size_t now = 0;
    for (size_t i = 0; i < p->n_parts; i++, now = !now) {
        if (memchr(reach[now], true, len + 1) == NULL) {
            return false;
        }
        memset(reach[!now], 0, len + 2);
        match_part(p, &p->parts[i], id, len, reach[now], reach[!now]);
    }
    return reach[now][len];
}

static bool has_text_at(const struct nl_part *part, const char *at) {
    return *at == *part->text && memcmp(at, part->text, part->len) == 0;
}

// A selector is tested against every agent, so the text at both ends of the pattern is compared
// first. That rejects most ids, and decides the usual patterns with one * and no other wildcard.
bool nl_pattern_matches(const struct nl_pattern *p, const char *id) {
    const struct nl_part *first = p->parts, *end = p->parts + p->n_parts;
    size_t len = strlen(id), fixed = 0;
    if (len > ID_MAX) {
        return false;
    }
    if (first < end && first->kind == NL_PART_TEXT) {
        fixed = first->len;
        if (len < fixed || !has_text_at(first++, id)) {
            return false;
        }
    }
    if (first < end && end[-1].kind == NL_PART_TEXT) {
        end--;
        if (len < fixed + end->len || !has_text_at(end, id + len - end->len)) {
            return false;
        }
    }
    for (const struct nl_part *part = first; part < end; part++) {
        if (part->kind == NL_PART_TEXT && memmem(id, len, part->text, part->len) == NULL) {
            return false;
        }
    }
    return (end - first == 1 && first->kind == NL_PART_ANY) || match_parts(p, id, len);
}

// ---- expanding to names ----------------------------------------------------

static uint64_t count_range_values(const struct nl_range *range) {
    return (range->to - range->from) / range->step + 1;
}

static uint64_t count_set_values(const struct nl_pattern *p, const struct nl_part *part) {
    uint64_t n = 0;
    for (size_t i = 0; i < part->n && n < SIZE_MAX / 4; i++) {
        n += count_range_values(&p->ranges[part->first + i]);
    }
    return n;
}

size_t nl_pattern_count(const struct nl_pattern *p) {
    size_t n = 1;
    for (size_t i = 0; i < p->n_parts; i++) {
        uint64_t more = p->parts[i].kind == NL_PART_SET ? count_set_values(p, &p->parts[i]) : 1;
        if (more == 0 || more > SIZE_MAX / n) {
            return SIZE_MAX;
        }
        n *= (size_t)more;
    }
    return n;
}

struct writer {
    const struct nl_pattern *pattern;
    int (*each)(void *user, const char *name);
    void *user;
    char name[ID_MAX + 1];
};

static int expand_from_part(struct writer *w, size_t i, size_t len);

static int expand_range_value(struct writer *w, size_t i, size_t len, const struct nl_range *range,
                              uint64_t value) {
    size_t room = sizeof w->name - len;
    int n = range->letters ? snprintf(w->name + len, room, "%c", (char)value)
                           : snprintf(w->name + len, room, "%0*" PRIu64, range->width, value);
    return n > 0 && (size_t)n < room ? expand_from_part(w, i + 1, len + (size_t)n) : NL_ETOOBIG;
}

// Appends part `i` and all later parts to a name of `len` characters, and reports each complete
// name. Each part adds at least one character, so the maximum name length bounds the recursion.
static int expand_from_part(struct writer *w, size_t i, size_t len) {
    int rv = NL_OK;
    if (i == w->pattern->n_parts) {
        return w->each(w->user, w->name);
    }
    const struct nl_part *part = &w->pattern->parts[i];
    if (part->kind != NL_PART_SET) {
        if (part->len >= sizeof w->name - len) {
            return NL_ETOOBIG;
        }
        memcpy(w->name + len, part->text, part->len);
        w->name[len + part->len] = '\0';
        return expand_from_part(w, i + 1, len + part->len);
    }
    for (size_t k = 0; rv == NL_OK && k < part->n; k++) {
        const struct nl_range *range = &w->pattern->ranges[part->first + k];
        for (uint64_t n = 0; rv == NL_OK && n < count_range_values(range); n++) {
            rv = expand_range_value(w, i, len, range, range->from + n * range->step);
        }
    }
    return rv;
}

int nl_pattern_names(const struct nl_pattern *p, int (*each)(void *user, const char *name),
                     void *user) {
    struct writer w = {.pattern = p, .each = each, .user = user};
    return expand_from_part(&w, 0, 0);
}
