#include "server/http/cursor.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "common/proto/incarnation.h"

// With these values, the second number stays below 2^53, which JavaScript represents exactly.
static const uint64_t TAG_FACTOR = 10000000000, TAG_MAX = 900000;

uint32_t nl_cursor_tag(const char *incarnation) {
    uint64_t rank = nl_incarnation_rank(incarnation);
    return rank == 0 ? 0 : (uint32_t)(1 + rank % TAG_MAX);
}

void nl_cursor_format(const struct nl_cursor *c, char out[NL_CURSOR_TEXT]) {
    int n = snprintf(out, NL_CURSOR_TEXT, "%" PRIu64 "-%" PRIu64, c->index,
                     c->tag * TAG_FACTOR + c->sequence);
    if (c->of_task && n > 0) {
        snprintf(out + n, NL_CURSOR_TEXT - (size_t)n, ".%" PRIu32 ".%" PRIu64 ".%" PRIu64 "%s",
                 c->output.attempt, c->output.offset[0], c->output.offset[1], c->end ? ".end" : "");
    }
}

// Digits up to something else; without a leading zero, so that a place has one text.
static bool number(const char **at, uint64_t max, uint64_t *ret) {
    const char *c = *at;
    uint64_t value = 0;
    for (; *c >= '0' && *c <= '9'; c++) {
        uint64_t digit = (uint64_t)(*c - '0');
        if (value > (max - digit) / 10 || (value == 0 && c > *at)) {
            return false;
        }
        value = value * 10 + digit;
    }
    if (c == *at) {
        return false;
    }
    *at = c;
    *ret = value;
    return true;
}

static bool number_behind(const char **at, char mark, uint64_t max, uint64_t *ret) {
    if (**at != mark) {
        return false;
    }
    (*at)++;
    return number(at, max, ret);
}

bool nl_cursor_parse(const char *text, bool of_task, struct nl_cursor *ret) {
    struct nl_cursor c = {.of_task = of_task};
    uint64_t sequence = 0, attempt = 0;
    const char *at = text;
    // JSON and the state's commands know no larger numbers.
    if (!number(&at, INT64_MAX, &c.index) ||
        !number_behind(&at, '-', TAG_MAX * TAG_FACTOR + UINT32_MAX, &sequence) ||
        sequence % TAG_FACTOR > UINT32_MAX) {
        return false;
    }
    if (of_task && (!number_behind(&at, '.', UINT32_MAX, &attempt) ||
                    !number_behind(&at, '.', INT64_MAX, &c.output.offset[0]) ||
                    !number_behind(&at, '.', INT64_MAX, &c.output.offset[1]))) {
        return false;
    }
    if (of_task && strcmp(at, ".end") == 0) {
        c.end = true;
        at += 4;
    }
    if (*at != '\0') {
        return false;
    }
    c.sequence = (uint32_t)(sequence % TAG_FACTOR);
    c.tag = (uint32_t)(sequence / TAG_FACTOR);
    c.output.attempt = (uint32_t)attempt;
    *ret = c;
    return true;
}

// ---- runs ------------------------------------------------------------------

bool nl_run_cursor_has(const struct nl_run_cursor *c, uint32_t host) {
    return host < NL_STATE_RUN_AGENTS_MAX && (c->received[host / 8] >> host % 8 & 1) != 0;
}

void nl_run_cursor_add(struct nl_run_cursor *c, uint32_t host) {
    if (host < NL_STATE_RUN_AGENTS_MAX) {
        c->received[host / 8] |= (uint8_t)(1u << host % 8);
        c->limit = host < c->limit ? c->limit : host + 1;
    }
}

struct range {
    uint32_t first, count;
};

// Returns the first host from `host` on whose bit is not `value`, or the limit.
static uint32_t skip_hosts(const struct nl_run_cursor *c, uint32_t host, bool value) {
    while (host < c->limit && nl_run_cursor_has(c, host) == value) {
        bool whole_byte = host % 8 == 0 && c->received[host / 8] == (value ? 0xff : 0);
        host += whole_byte ? 8 : 1;
    }
    return host < c->limit ? host : c->limit;
}

// Finds the longest ranges of received hosts, in ascending order. `ranges` has one spare element.
static size_t longest_ranges(const struct nl_run_cursor *c, struct range *ranges) {
    size_t n = 0;
    for (uint32_t first = skip_hosts(c, 0, false); first < c->limit;) {
        uint32_t end = skip_hosts(c, first, true);
        ranges[n++] = (struct range){first, end - first};
        if (n > NL_RUN_CURSOR_RANGES) {
            size_t shortest = 0;
            for (size_t i = 1; i < n; i++) {
                shortest = ranges[i].count <= ranges[shortest].count ? i : shortest;
            }
            n--;
            memmove(&ranges[shortest], &ranges[shortest + 1], (n - shortest) * sizeof *ranges);
        }
        first = skip_hosts(c, end, false);
    }
    return n;
}

void nl_run_cursor_format(const struct nl_run_cursor *c, char out[NL_RUN_CURSOR_TEXT]) {
    struct range ranges[NL_RUN_CURSOR_RANGES + 1];
    size_t n = c->end ? 0 : longest_ranges(c, ranges);
    int len = snprintf(out, NL_RUN_CURSOR_TEXT, "%" PRIu64 "-%" PRIu64 "%s", c->index,
                       c->created_ms, c->end ? ".end" : "");
    for (size_t i = 0; i < n; i++) {
        len += snprintf(out + len, NL_RUN_CURSOR_TEXT - (size_t)len, ".%" PRIu32 "-%" PRIu32,
                        ranges[i].first, ranges[i].first + ranges[i].count - 1);
    }
}

bool nl_run_cursor_parse(const char *text, struct nl_run_cursor *ret) {
    const char *at = text;
    memset(ret, 0, sizeof *ret);
    if (!number(&at, INT64_MAX, &ret->index) ||
        !number_behind(&at, '-', INT64_MAX, &ret->created_ms)) {
        return false;
    }
    ret->end = strcmp(at, ".end") == 0;
    while (!ret->end && *at != '\0') {
        uint64_t first, last;
        if (!number_behind(&at, '.', NL_STATE_RUN_AGENTS_MAX - 1, &first) ||
            !number_behind(&at, '-', NL_STATE_RUN_AGENTS_MAX - 1, &last) || first < ret->limit ||
            last < first) {
            return false;
        }
        for (uint64_t host = first; host <= last; host++) {
            nl_run_cursor_add(ret, (uint32_t)host);
        }
    }
    return true;
}
