// How much room a text takes on a terminal, and texts that don't fit where they go: whole
// characters stay, and "..." says that something is missing. Text is UTF-8. Any thread.
#ifndef NODELINK_COMMON_TERM_COLUMNS_H
#define NODELINK_COMMON_TERM_COLUMNS_H

#include <stddef.h>

// Wide characters take two columns, combining ones none.
size_t nl_text_columns(const char *text);
// As much of `text` as `columns` hold; out has `size` bytes.
void nl_text_fit(char *out, size_t size, const char *text, size_t columns);
// Puts `more` behind what stands in `text`, which has `size` bytes, 4 or more.
void nl_text_append(char *text, size_t size, const char *more);

#endif
