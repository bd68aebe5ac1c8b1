#include "tools/config/diff.h"

#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"

// If the differing part has more than CELLS_MAX pairs of lines to compare, the diff shows all of it
// as replaced.
enum { CONTEXT = 3, CELLS_MAX = 4 << 20 };

struct line {
    const char *text;
    size_t len;  // without '\n'
    char mark;
};

static size_t count_lines(const char *text) {
    size_t n = 0;
    for (; *text != '\0'; text++) {
        n += *text == '\n';
    }
    return n;
}

static void split_lines(const char *text, char mark, struct line *lines, size_t n) {
    for (size_t i = 0; i < n; i++) {
        lines[i] = (struct line){text, strcspn(text, "\n"), mark};
        text += lines[i].len + 1;
    }
}

static bool lines_equal(const struct line *a, const struct line *b) {
    return a->len == b->len && memcmp(a->text, b->text, a->len) == 0;
}

// Returns a table in which cell (i, k) is the length of the longest common subsequence of a[i...]
// and b[k...]. The caller frees it. Returns NULL if the table would be too large.
static uint16_t *build_lcs_table(const struct line *a, size_t n, const struct line *b, size_t m) {
    uint16_t *cells =
        n + 1 <= CELLS_MAX / (m + 1) ? calloc((n + 1) * (m + 1), sizeof *cells) : NULL;
    for (size_t i = n; cells != NULL && i-- > 0;) {
        uint16_t *row = cells + i * (m + 1), *below = row + m + 1;
        for (size_t k = m; k-- > 0;) {
            row[k] = lines_equal(&a[i], &b[k]) ? (uint16_t)(below[k + 1] + 1)
                     : below[k] > row[k + 1]   ? below[k]
                                               : row[k + 1];
        }
    }
    return cells;
}

// Merges `a` and `b` into `out` in the order of the diff. Returns the number of lines written.
static size_t align_lines(const struct line *a, size_t n, const struct line *b, size_t m,
                          struct line *out) {
    uint16_t *cells = build_lcs_table(a, n, b, m);
    size_t i = 0, k = 0, len = 0;
    while (i < n || k < m) {
        if (i < n && k < m && lines_equal(&a[i], &b[k])) {
            out[len++] = (struct line){a[i].text, a[i].len, ' '};
            i++;
            k++;
        } else if (k == m || (i < n && (cells == NULL || cells[(i + 1) * (m + 1) + k] >=
                                                             cells[i * (m + 1) + k + 1]))) {
            out[len++] = a[i++];
        } else {
            out[len++] = b[k++];
        }
    }
    free(cells);
    return len;
}

static bool is_near_change(const struct line *lines, size_t n, size_t at) {
    for (size_t i = at > CONTEXT ? at - CONTEXT : 0; i < n && i <= at + CONTEXT; i++) {
        if (lines[i].mark != ' ') {
            return true;
        }
    }
    return false;
}

static void print_lines(FILE *out, const struct line *lines, size_t n, bool color) {
    bool skipping = false;
    for (size_t i = 0; i < n; i++) {
        const struct line *line = &lines[i];
        bool shown = is_near_change(lines, n, i), colored = color && line->mark != ' ';
        if (shown) {
            fprintf(out, "%s  %c %.*s%s\n",
                    !colored            ? ""
                    : line->mark == '-' ? "\x1b[31m"
                                        : "\x1b[32m",
                    line->mark, (int)line->len, line->text, colored ? "\x1b[0m" : "");
        } else if (!skipping) {
            fputs("    ...\n", out);
        }
        skipping = !shown;
    }
}

int nl_diff_print(FILE *out, const char *before, const char *after, bool color) {
    size_t n = count_lines(before), m = count_lines(after), head = 0, tail = 0;
    struct line *a = calloc(2 * (n + m) + 1, sizeof *a);
    if (a == NULL) {
        return NL_ENOMEM;
    }
    struct line *b = a + n, *merged = b + m;
    split_lines(before, '-', a, n);
    split_lines(after, '+', b, m);
    for (; head < n && head < m && lines_equal(&a[head], &b[head]); head++) {
        merged[head] = (struct line){a[head].text, a[head].len, ' '};
    }
    while (head + tail < n && head + tail < m && lines_equal(&a[n - 1 - tail], &b[m - 1 - tail])) {
        tail++;
    }
    size_t len =
        head + align_lines(a + head, n - head - tail, b + head, m - head - tail, merged + head);
    for (size_t i = n - tail; i < n; i++) {
        merged[len++] = (struct line){a[i].text, a[i].len, ' '};
    }
    print_lines(out, merged, len, color);
    free(a);
    return NL_OK;
}
