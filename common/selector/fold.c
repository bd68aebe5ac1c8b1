// Sorts ids in natural order, and folds a list of ids into a selector.
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/selector/selector.h"

// Folding merges ids that differ in one number, as in "web-[1-20]". Only the last RUNS numbers of
// an id are tried.
enum { RUNS = 4, DIGITS_MAX = 18 };

static size_t count_digits(const char *text) {
    size_t n = 0;
    while (nl_text_is_digit(text[n])) {
        n++;
    }
    return n;
}

// Compares two numbers of any length by value.
static int compare_numbers(const char *a, size_t a_len, const char *b, size_t b_len) {
    for (; a_len > 1 && *a == '0'; a_len--) {
        a++;
    }
    for (; b_len > 1 && *b == '0'; b_len--) {
        b++;
    }
    return a_len != b_len ? (a_len > b_len) - (a_len < b_len) : strncmp(a, b, a_len);
}

int nl_selector_order(const char *a, const char *b) {
    // Skip the common start, but not a number that continues beyond it.
    size_t same = 0;
    while (a[same] != '\0' && a[same] == b[same]) {
        same++;
    }
    while (same > 0 && nl_text_is_digit(a[same - 1])) {
        same--;
    }
    const char *x = a + same, *y = b + same;
    while (*x != '\0' && *y != '\0') {
        size_t x_len = count_digits(x), y_len = count_digits(y);
        int order = x_len > 0 && y_len > 0 ? compare_numbers(x, x_len, y, y_len) : *x - *y;
        if (order != 0) {
            return order;
        }
        x += x_len > 0 ? x_len : 1;
        y += y_len > 0 ? y_len : 1;
    }
    return *x != *y ? *x - *y : strcmp(a, b);  // w01 before w1
}

int nl_selector_compare(const void *a, const void *b) {
    return nl_selector_order(*(char *const *)a, *(char *const *)b);
}

// ---- folding ---------------------------------------------------------------

// An id, and the position of the number that may vary within a group.
struct item {
    const char *id;
    size_t at, len;  // len is 0 if the id has no such number
};

// Finds the number at position `run` in the id, counted from the right.
static struct item locate_number(const char *id, size_t run) {
    size_t end = strlen(id);
    for (;; run--) {
        while (end > 0 && !nl_text_is_digit(id[end - 1])) {
            end--;
        }
        size_t begin = end;
        while (begin > 0 && nl_text_is_digit(id[begin - 1])) {
            begin--;
        }
        if (begin == end || run == 0) {
            bool good = begin < end && end - begin <= DIGITS_MAX;
            return (struct item){id, good ? begin : 0, good ? end - begin : 0};
        }
        end = begin;
    }
}

// Compares two ids by the text before and after their numbers. Ids without a number come first.
static int compare_surrounding_text(const struct item *a, const struct item *b) {
    if (a->len == 0 || b->len == 0) {
        return a->len > 0 ? 1 : b->len > 0 ? -1 : strcmp(a->id, b->id);
    }
    size_t least = a->at < b->at ? a->at : b->at;
    int order = strncmp(a->id, b->id, least);
    if (order == 0 && a->at != b->at) {
        order = a->at < b->at ? -1 : 1;
    }
    return order != 0 ? order : strcmp(a->id + a->at + a->len, b->id + b->at + b->len);
}

// Orders ids by the text around the number, then by the number's length and value, so that 8 9 10
// are adjacent, as are 08 09 10.
static int compare_items(const void *left, const void *right) {
    const struct item *a = left, *b = right;
    int order = compare_surrounding_text(a, b);
    if (order == 0 && a->len != b->len) {
        order = a->len < b->len ? -1 : 1;
    }
    return order != 0 ? order : strncmp(a->id + a->at, b->id + b->at, a->len);
}

// Sorts the ids so that those that differ only in the number at position `run` form a group.
// Returns the number of groups.
static size_t sort_into_groups(struct item *items, size_t n, size_t run) {
    size_t groups = n > 0;
    for (size_t i = 0; i < n; i++) {
        items[i] = locate_number(items[i].id, run);
    }
    qsort(items, n, sizeof *items, compare_items);
    for (size_t i = 1; i < n; i++) {
        groups += items[i].len == 0 || compare_surrounding_text(&items[i - 1], &items[i]) != 0;
    }
    return groups;
}

// Whether b is the successor of a with the same padding: 9 and 10, or 09 and 10, but not 9 and 010.
static bool is_successor(const struct item *a, const struct item *b, bool padded) {
    const char *x = a->id + a->at, *y = b->id + b->at;
    unsigned long long value = strtoull(x, NULL, 10), next = strtoull(y, NULL, 10);
    bool zeros = b->len > 1 && *y == '0';
    return next == value + 1 && (padded ? a->len == b->len : !zeros);
}

// Writes the numbers of one group: "1-20,25".
static int fold_numbers(const struct item *items, size_t n, struct nl_buf *out) {
    int rv = NL_OK;
    for (size_t i = 0, end; rv == NL_OK && i < n; i = end) {
        const struct item *first = &items[i];
        bool padded = first->len > 1 && first->id[first->at] == '0';
        for (end = i + 1; end < n && is_successor(&items[end - 1], &items[end], padded);) {
            end++;
        }
        const struct item *last = &items[end - 1];
        rv = nl_buf_printf(out, "%s%.*s", i > 0 ? "," : "", (int)first->len, first->id + first->at);
        if (rv == NL_OK && last != first) {
            rv = nl_buf_printf(out, "-%.*s", (int)last->len, last->id + last->at);
        }
    }
    return rv;
}

static int fold_group(const struct item *items, size_t n, struct nl_buf *out) {
    if (n == 1) {
        return nl_buf_append(out, items->id, strlen(items->id));
    }
    int rv = nl_buf_append(out, items->id, items->at);
    rv = rv == NL_OK ? nl_buf_append(out, "[", 1) : rv;
    rv = rv == NL_OK ? fold_numbers(items, n, out) : rv;
    const char *rest = items->id + items->at + items->len;
    rv = rv == NL_OK ? nl_buf_append(out, "]", 1) : rv;
    return rv == NL_OK ? nl_buf_append(out, rest, strlen(rest)) : rv;
}

int nl_selector_fold(const char *const *ids, size_t n, struct nl_buf *out) {
    struct item *items = calloc(n + 1, sizeof *items);
    size_t best = 0, fewest = SIZE_MAX;
    int rv = items != NULL ? NL_OK : NL_ENOMEM;
    for (size_t i = 0; rv == NL_OK && i < n; i++) {
        items[i].id = ids[i];
    }
    for (size_t run = 0; rv == NL_OK && run < RUNS && fewest > 1; run++) {
        size_t groups = sort_into_groups(items, n, run);
        best = groups < fewest ? run : best;
        fewest = groups < fewest ? groups : fewest;
    }
    if (rv == NL_OK) {
        sort_into_groups(items, n, best);
    }
    for (size_t i = 0, end; rv == NL_OK && i < n; i = end) {
        for (end = i + 1; end < n && items[i].len > 0 && items[end].len > 0 &&
                          compare_surrounding_text(&items[i], &items[end]) == 0;) {
            end++;
        }
        rv = i > 0 ? nl_buf_append(out, ",", 1) : NL_OK;
        rv = rv == NL_OK ? fold_group(&items[i], end - i, out) : rv;
    }
    free(items);
    return rv;
}
