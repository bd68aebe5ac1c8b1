// An id pattern: text with the wildcards * and ?, and ranges in brackets.
#ifndef NODELINK_COMMON_SELECTOR_PATTERN_H
#define NODELINK_COMMON_SELECTOR_PATTERN_H

#include <stddef.h>
#include <stdint.h>

enum nl_part_kind { NL_PART_TEXT, NL_PART_ONE, NL_PART_ANY, NL_PART_SET };

// A range such as [1-3] or [a-c]. For letters, `from` and `to` are character codes.
struct nl_range {
    uint64_t from, to, step;
    uint8_t width;  // the number of digits if there are leading zeros; otherwise 0
    bool letters;
};

struct nl_part {
    enum nl_part_kind kind;
    const char *text;  // borrowed
    size_t len;
    size_t first, n;  // a slice of the pattern's ranges
};

struct nl_pattern {
    struct nl_part *parts;    // owned
    struct nl_range *ranges;  // owned
    size_t n_parts, n_ranges;
    bool wild;  // contains * or ?, so it cannot be expanded to names
};

// Parses a pattern, which borrows `text`. Close *ret even after an error. On NL_EINVAL, *ret_at is
// the offset of the error.
int nl_pattern_parse(const char *text, size_t len, struct nl_pattern *ret, size_t *ret_at,
                     char *error, size_t error_size);
void nl_pattern_close(struct nl_pattern *p);

bool nl_pattern_matches(const struct nl_pattern *p, const char *id);

// The number of names that a pattern without wildcards expands to; SIZE_MAX on overflow.
size_t nl_pattern_count(const struct nl_pattern *p);
// Calls each(user, name) for every name that the pattern expands to. Stops at the first result
// other than NL_OK and returns it. Returns NL_ETOOBIG if a name is too long for an id.
int nl_pattern_names(const struct nl_pattern *p, int (*each)(void *user, const char *name),
                     void *user);

#endif
