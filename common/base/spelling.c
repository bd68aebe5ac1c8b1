#include "common/base/spelling.h"

#include <stdint.h>
#include <string.h>

enum { WORD_MAX = 64 };

static size_t min3(size_t a, size_t b, size_t c) {
    size_t least = a < b ? a : b;
    return least < c ? least : c;
}

size_t nl_spelling_distance(const char *a, const char *b) {
    size_t rows[3][WORD_MAX + 1] = {0};
    size_t m = strnlen(a, WORD_MAX), n = strnlen(b, WORD_MAX);
    for (size_t j = 0; j <= n; j++) {
        rows[0][j] = j;
    }
    for (size_t i = 1; i <= m; i++) {
        size_t *row = rows[i % 3];
        const size_t *above = rows[(i + 2) % 3], *two_above = rows[(i + 1) % 3];
        row[0] = i;
        for (size_t j = 1; j <= n; j++) {
            row[j] = min3(above[j] + 1, row[j - 1] + 1, above[j - 1] + (a[i - 1] != b[j - 1]));
            bool swapped = i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1];
            if (swapped && two_above[j - 2] + 1 < row[j]) {
                row[j] = two_above[j - 2] + 1;
            }
        }
    }
    return rows[m % 3][n];
}

size_t nl_spelling_likeness(const char *word, const char *candidate) {
    size_t len = strlen(word);
    if (len >= 2 && strncmp(word, candidate, len) == 0) {
        return 1;
    }
    size_t distance = nl_spelling_distance(word, candidate);
    return distance <= (len + 1) / 2 ? distance : SIZE_MAX;
}
