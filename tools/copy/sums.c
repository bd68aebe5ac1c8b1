// Handles the digests and file counts in the result of a copy.
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "common/term/escape.h"
#include "tools/copy/copy.h"

enum { SHOWN_MAX = 20 };

void nl_copy_print_sums(const json_t *result) {
    const char *one = json_string_value(json_object_get(result, "sha256"));
    const json_t *sums = json_object_get(result, "sums"), *file;
    size_t i, files = (size_t)json_integer_value(json_object_get(result, "files"));
    if (one != NULL && *one != '\0') {
        fprintf(stderr, ", sha256 %s", one);
    }
    fputc('\n', stderr);
    if (files > SHOWN_MAX) {
        return;
    }
    json_array_foreach(sums, i, file) {
        char *name = nl_text_escaped(json_string_value(json_object_get(file, "name")));
        fprintf(stderr, "%s  %s\n", json_string_value(json_object_get(file, "sha256")),
                name != NULL ? name : "");
        free(name);
    }
}

void nl_copy_add_counts(struct nl_table *table, const json_t *result) {
    static const char *const KEYS[] = {"changed", "unchanged"};
    for (size_t i = 0; i < sizeof KEYS / sizeof KEYS[0]; i++) {
        const json_t *count = json_object_get(result, KEYS[i]);
        if (json_is_integer(count)) {
            nl_table_add(table, "%" PRId64, (int64_t)json_integer_value(count));
        } else {
            nl_table_add(table, "-");
        }
    }
}
