#include "tools/core/format.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "common/base/text.h"
#include "common/selector/selector.h"
#include "common/term/columns.h"
#include "common/term/escape.h"

void nl_table_init(struct nl_table *table, const char *const *titles) {
    *table = (struct nl_table){.titles = titles};
    while (titles[table->n_columns] != NULL && table->n_columns < NL_TABLE_COLUMNS_MAX) {
        table->n_columns++;
    }
}

void nl_table_add(struct nl_table *table, const char *fmt, ...) {
    char *text = NULL;
    va_list args;
    va_start(args, fmt);
    int len = vasprintf(&text, fmt, args);
    va_end(args);
    char **cells = realloc(table->cells, (table->n_cells + 1) * sizeof *cells);
    char *shown = len < 0 ? NULL : nl_text_escaped(len > 0 ? text : "-");
    if (len >= 0) {
        free(text);
    }
    table->cells = cells != NULL ? cells : table->cells;
    if (cells == NULL || shown == NULL) {
        free(shown);
        table->failed = true;
        return;
    }
    cells[table->n_cells++] = shown;
}

void nl_table_add_cut(struct nl_table *table, const char *text, size_t columns) {
    char cell[512];
    nl_text_fit(cell, sizeof cell, text, columns);
    nl_table_add(table, "%s", cell);
}

static int by_first_cell(const void *a, const void *b) {
    return nl_selector_order(*(const char *const *)a, *(const char *const *)b);
}

void nl_table_sort(struct nl_table *table) {
    if (table->n_cells > 0 && !table->failed) {
        qsort(table->cells, table->n_cells / table->n_columns,
              table->n_columns * sizeof *table->cells, by_first_cell);
    }
}

static void print_row(FILE *out, const char *const *cells, const size_t *widths, size_t n) {
    for (size_t i = 0; i < n; i++) {
        bool last = i + 1 == n;
        size_t cell = nl_text_columns(cells[i]);
        size_t pad = last ? 0 : (cell < widths[i] ? widths[i] - cell : 0) + 2;
        fprintf(out, "%s%*s", cells[i], (int)pad, "");
    }
    fputc('\n', out);
}

static void measure(const struct nl_table *table, size_t widths[NL_TABLE_COLUMNS_MAX]) {
    for (size_t i = 0; i < table->n_columns; i++) {
        widths[i] = nl_text_columns(table->titles[i]);
    }
    for (size_t i = 0; i < table->n_cells; i++) {
        size_t w = nl_text_columns(table->cells[i]);
        size_t *column = &widths[i % table->n_columns];
        *column = w > *column ? w : *column;
    }
}

static void print_rows(const struct nl_table *table, const size_t *widths, FILE *out) {
    for (size_t i = 0; i + table->n_columns <= table->n_cells; i += table->n_columns) {
        print_row(out, (const char *const *)table->cells + i, widths, table->n_columns);
    }
    if (table->failed) {
        fputs("(rows are missing: out of memory)\n", out);
    }
}

void nl_table_print(const struct nl_table *table, FILE *out) {
    size_t widths[NL_TABLE_COLUMNS_MAX];
    measure(table, widths);
    if (table->titles[0][0] != '\0') {
        print_row(out, table->titles, widths, table->n_columns);
    }
    print_rows(table, widths, out);
}

static void free_cells(struct nl_table *table) {
    for (size_t i = 0; i < table->n_cells; i++) {
        free(table->cells[i]);
    }
    free(table->cells);
    table->cells = NULL;
    table->n_cells = 0;
}

void nl_table_flush(struct nl_table *table, FILE *out) {
    if (!table->begun) {
        measure(table, table->widths);
        print_row(out, table->titles, table->widths, table->n_columns);
        table->begun = true;
    }
    print_rows(table, table->widths, out);
    free_cells(table);
}

void nl_table_close(struct nl_table *table) {
    free_cells(table);
    *table = (struct nl_table){0};
}

const char *nl_format_us(char out[32], uint64_t us) {
    if (us == 0) {
        snprintf(out, 32, "-");
    } else if (us < 1000) {
        snprintf(out, 32, "%" PRIu64 "us", us);
    } else if (us < 1000000) {
        snprintf(out, 32, "%" PRIu64 ".%" PRIu64 "ms", us / 1000, us % 1000 / 100);
    } else {
        snprintf(out, 32, "%" PRIu64 ".%" PRIu64 "s", us / 1000000, us % 1000000 / 100000);
    }
    return out;
}

const char *nl_format_size(char out[32], uint64_t bytes) {
    static const char *const UNITS[] = {"", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"};
    size_t unit = 0;
    uint64_t tenths = bytes;
    if (bytes < 1024) {
        snprintf(out, 32, "%" PRIu64, bytes);
        return out;
    }
    for (; bytes >= 1024; bytes /= 1024) {
        tenths = bytes % 1024 * 10 / 1024;
        unit++;
    }
    snprintf(out, 32, "%" PRIu64 ".%" PRIu64 "%s", bytes, tenths, UNITS[unit]);
    return out;
}

const char *nl_format_time(char out[32], uint64_t wall_ms) {
    nl_text_time(out, wall_ms);
    return out;
}

// ---- states ----------------------------------------------------------------

bool nl_task_is_terminal(Nodelink__V1__TaskState state) {
    return state >= NODELINK__V1__TASK_STATE__TASK_COMPLETED &&
           state <= NODELINK__V1__TASK_STATE__TASK_CANCELLED;
}
