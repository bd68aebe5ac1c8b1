// How values look for people: tables, sizes, ages, states.
#ifndef NODELINK_TOOLS_CORE_FORMAT_H
#define NODELINK_TOOLS_CORE_FORMAT_H

#include <nodelink/v1/control.pb-c.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include "common/json/view.h"

enum { NL_TABLE_COLUMNS_MAX = 16 };

// Columns as wide as their widest cell, two blanks between.
struct nl_table {
    const char *const *titles;  // ended by NULL; borrowed; the first one "": rows only
    size_t n_columns;
    char **cells;  // owned copies, row after row
    size_t n_cells;
    bool failed;  // out of memory: rows are missing, and printing says so
    bool begun;   // by nl_table_flush; then the columns are as wide as this
    size_t widths[NL_TABLE_COLUMNS_MAX];
};
void nl_table_init(struct nl_table *table, const char *const *titles);
// The next cell of the current row; control characters become visible ("\n", "\x1b"): a table
// must not be able to drive a terminal.
void nl_table_add(struct nl_table *table, const char *fmt, ...)
    __attribute__((format(printf, 2, 3)));
// Adds a cell of at most `columns` columns. A longer text is cut, and ends with "...".
void nl_table_add_cut(struct nl_table *table, const char *text, size_t columns);
// Sorts the rows by their first cell in natural order: a2 before a10.
void nl_table_sort(struct nl_table *table);
void nl_table_print(const struct nl_table *table, FILE *out);
// For tables of any length: prints the rows so far and lets them go. The first call prints the
// titles and sets the widths; a wider cell pushes its row aside later.
void nl_table_flush(struct nl_table *table, FILE *out);
void nl_table_close(struct nl_table *table);

// Microseconds: "850us", "1.8ms", "2.4s"; 0: "-".
const char *nl_format_us(char out[32], uint64_t us);
// "17", "1.5KiB", "3.2GiB".
const char *nl_format_size(char out[32], uint64_t bytes);
// "2026-11-23T12:04:31Z" of a wall clock stamp; 0: "-".
const char *nl_format_time(char out[32], uint64_t wall_ms);

bool nl_task_is_terminal(Nodelink__V1__TaskState state);

#endif
