// An id with signs: * ? and numbers in brackets.
#ifndef NODELINK_COMMON_SELECTOR_PATTERN_H
#define NODELINK_COMMON_SELECTOR_PATTERN_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum nl_part_kind { NL_PART_TEXT, NL_PART_ONE, NL_PART_ANY, NL_PART_SET };

// [1-3], or [a-c]: then the numbers are characters.
struct nl_range {
    uint64_t from, to, step;
    uint8_t width;  // with leading zeros: how many digits; else 0
    bool letters;
};

struct nl_part {
    enum nl_part_kind kind;
    const char *text;  // borrowed
    size_t len;
    size_t first, n;  // of the pattern's ranges
};

struct nl_pattern {
    struct nl_part *parts;    // owned
    struct nl_range *ranges;  // owned
    size_t n_parts, n_ranges;
    bool wild;  // has a * or ?: no list of names
};

// To be closed in every case. The text is borrowed. NL_EINVAL: *ret_at is the byte, error says why.
int nl_pattern_parse(const char *text, size_t len, struct nl_pattern *ret, size_t *ret_at,
                     char *error, size_t error_size);
void nl_pattern_close(struct nl_pattern *p);

bool nl_pattern_matches(const struct nl_pattern *p, const char *id);

// How many names it stands for, unless it is wild; SIZE_MAX: too many to count.
size_t nl_pattern_count(const struct nl_pattern *p);
// Calls each(user, name) for them, until it returns something else than NL_OK, which is returned.
// NL_ETOOBIG: one is longer than an id can be.
int nl_pattern_names(const struct nl_pattern *p, int (*each)(void *user, const char *name),
                     void *user);

#endif
