// The Knuth-Morris-Pratt algorithm, once for each form of each value.
#include "agent/supervisor/safeguards/secret_scan.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

#include "common/base/err.h"

// Patterns are stored XOR this, so that a search for text in memory or swap does not show them. It
// is no protection from someone who can debug the supervisor.
enum { MASK = 0xa5 };

struct pattern {
    uint8_t *bytes;
    uint32_t *border;  // [i]: length of the longest proper prefix that is a suffix of bytes[0..i]
    uint32_t len;
    uint32_t matched[2];  // each stream ends with so many bytes of the pattern
};

struct sup_scan {
    struct nl_opened pages;  // the bytes and borders of all patterns
    uint64_t end[2];
    size_t n;
    struct pattern patterns[];
};

static bool is_space(uint8_t c) {
    return c == ' ' || (c >= '\t' && c <= '\r');
}

// Shells drop the white space around a value. A match of the rest includes every match of the
// whole.
static struct nl_secret trim(struct nl_secret secret) {
    struct nl_secret rest = secret;
    while (rest.len > 0 && is_space(rest.value[rest.len - 1])) {
        rest.len--;
    }
    while (rest.len > 0 && is_space(rest.value[0])) {
        rest.value++;
        rest.len--;
    }
    return rest.len >= SUP_SCAN_VALUE_MIN ? rest : secret;
}

static size_t count_newlines(const struct nl_secret *secret) {
    size_t n = 0;
    for (size_t i = 0; i < secret->len; i++) {
        n += secret->value[i] == '\n';
    }
    return n;
}

static uint32_t advance(const struct pattern *p, uint32_t matched, uint8_t masked) {
    while (matched > 0 && p->bytes[matched] != masked) {
        matched = p->border[matched - 1];
    }
    return matched + (p->bytes[matched] == masked);
}

static void fill_pattern(struct pattern *p, const struct nl_secret *secret, bool crlf) {
    uint32_t at = 0;
    for (size_t i = 0; i < secret->len; i++) {
        if (crlf && secret->value[i] == '\n') {
            p->bytes[at++] = '\r' ^ MASK;
        }
        p->bytes[at++] = secret->value[i] ^ MASK;
    }
    p->border[0] = 0;
    for (uint32_t i = 1; i < p->len; i++) {
        p->border[i] = advance(p, p->border[i - 1], p->bytes[i]);
    }
}

struct sup_scan *sup_scan_new(const struct nl_secret *secrets, size_t n) {
    struct nl_secret values[2 * NL_SEAL_SECRETS_MAX];  // of each pattern
    size_t total = 0;
    assert(n <= NL_SEAL_SECRETS_MAX);
    struct sup_scan *scan = calloc(1, sizeof *scan + 2 * n * sizeof *scan->patterns);
    for (size_t i = 0; scan != NULL && i < n; i++) {
        const struct nl_secret value = trim(secrets[i]);
        size_t newlines = count_newlines(&value), forms = newlines > 0 ? 2 : 1;
        for (size_t crlf = 0; value.len >= SUP_SCAN_VALUE_MIN && crlf < forms; crlf++) {
            values[scan->n] = value;
            scan->patterns[scan->n].len = (uint32_t)(value.len + crlf * newlines);
            total += scan->patterns[scan->n++].len;
        }
    }
    if (total == 0) {
        return scan;
    }
    if (nl_opened_allocate(total * (sizeof(uint32_t) + 1), &scan->pages) != NL_OK) {
        free(scan);
        return NULL;
    }
    (void)madvise(scan->pages.data, scan->pages.size, MADV_DONTFORK);
    uint32_t *borders = (void *)scan->pages.data;
    uint8_t *bytes = (uint8_t *)(borders + total);
    for (size_t i = 0, at = 0; i < scan->n; at += scan->patterns[i++].len) {
        struct pattern *p = &scan->patterns[i];
        p->bytes = bytes + at;
        p->border = borders + at;
        fill_pattern(p, &values[i], p->len > values[i].len);
    }
    return scan;
}

void sup_scan_free(struct sup_scan *scan) {
    if (scan != NULL) {
        nl_opened_close(&scan->pages);
    }
    free(scan);
}

static bool feed_pattern(struct pattern *p, unsigned stream, const uint8_t *data, size_t len) {
    const uint8_t *end = data + len;
    uint32_t matched = p->matched[stream];
    for (const uint8_t *at = data; at < end; at++) {
        if (matched == 0 && (at = memchr(at, p->bytes[0] ^ MASK, (size_t)(end - at))) == NULL) {
            break;
        }
        matched = advance(p, matched, *at ^ MASK);
        if (matched == p->len) {
            return true;
        }
    }
    p->matched[stream] = matched;
    return false;
}

bool sup_scan_feed(struct sup_scan *scan, unsigned stream, const uint8_t *data, size_t len) {
    for (size_t i = 0; i < scan->n; i++) {
        if (feed_pattern(&scan->patterns[i], stream, data, len)) {
            return true;
        }
    }
    scan->end[stream] += len;
    return false;
}

uint64_t sup_scan_clean_end(const struct sup_scan *scan, unsigned stream) {
    uint32_t longest = 0;
    for (size_t i = 0; i < scan->n; i++) {
        uint32_t matched = scan->patterns[i].matched[stream];
        longest = matched > longest ? matched : longest;
    }
    return scan->end[stream] - longest;
}
