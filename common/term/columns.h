// Measures and truncates UTF-8 text for a terminal. Truncation keeps whole characters and is marked
// with "...". Any thread.
#ifndef NODELINK_COMMON_TERM_COLUMNS_H
#define NODELINK_COMMON_TERM_COLUMNS_H

#include <stddef.h>

// Returns the display width of the text. Wide characters take two columns, and combining characters
// take none.
size_t nl_text_columns(const char *text);
// Copies as much of `text` as fits in `columns`. `out` has `size` bytes.
void nl_text_fit(char *out, size_t size, const char *text, size_t columns);
// Appends `more` to `text`, a buffer of `size` bytes (at least 4).
void nl_text_append(char *text, size_t size, const char *more);

#endif
