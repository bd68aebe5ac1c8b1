// Checks on text from outside, and small string helpers.
#ifndef NODELINK_COMMON_BASE_TEXT_H
#define NODELINK_COMMON_BASE_TEXT_H

#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

bool nl_text_is_digit(char c);
bool nl_text_is_one_of(char c, const char *set);  // false for NUL
bool nl_text_starts_with(const char *text, const char *prefix);
bool nl_text_ends_with(const char *text, const char *suffix);
bool nl_text_is_listed(const char *word, const char *const *list);  // NULL ends the list
bool nl_text_is_among(const char *word, char *const *list, size_t n);
bool nl_text_is_printable(const char *text);  // only ASCII
// Frees the strings of a list that ends with NULL, and then the list, which may be NULL.
void nl_text_list_free(char **list);
// Whether `path` starts with `directory` and a slash.
bool nl_text_is_below(const char *path, const char *directory);
// Compares two elements of an array of strings, for qsort and bsearch.
int nl_text_compare(const void *a, const void *b);
// Returns the last component of a path. *ret_len excludes the slashes that may follow it.
const char *nl_text_last_component(const char *path, size_t *ret_len);
// Returns the start of the next line, or the end of the text.
const char *nl_text_next_line(const char *line);

// Returns the length of the character that starts the `len` bytes at `s`, and gets its code unless
// `ret` is NULL. Returns 0 for a NUL, and for bytes that are not well-formed UTF-8.
size_t nl_text_utf8_char(const char *s, size_t len, uint32_t *ret);
// Well-formed UTF-8 (RFC 3629), no NUL.
bool nl_text_utf8_ok(const char *s, size_t len);
// Bytes that belong to no well-formed character, as where a text was cut, become '?'.
void nl_text_utf8_mend(char *s);
// Returns `len`, less the bytes of an incomplete character at the end of the first `len` bytes.
size_t nl_text_whole_len(const char *s, size_t len);
// Returns the length of the first piece of a chunk of output. If the chunk is valid UTF-8 apart
// from a cut character at either end, the parts of those characters become pieces of their own.
size_t nl_text_piece_len(const char *s, size_t len);
// Like snprintf, but the end of the buffer and a precision such as "%.64s" cut only between
// characters. Use it for messages. "%.*s" is exact, and "%1$s" is not supported.
int nl_text_format(char *out, size_t size, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
int nl_text_vformat(char *out, size_t size, const char *fmt, va_list args)
    __attribute__((format(printf, 3, 0)));
// Identifier of an agent, task, node or cluster: 1..128 of [A-Za-z0-9._:-], not beginning with
// '-' or '.'.
bool nl_text_id_ok(const char *s);
// Label of an agent or a task: a key like an identifier, of at most 64 bytes, and a value of at
// most 256.
bool nl_text_label_ok(const char *key, const char *value);
// POSIX shell quoting of one word ('it'\''s'); owned, NULL: no memory. For display and for
// agents that know only a command string.
char *nl_text_shell_quote(const char *word);
// argv joined as a shell would need it; owned.
char *nl_text_shell_join(char *const *argv, size_t n);
// "1.5s", "3m12s", "2h05m": for people. out holds 32.
void nl_text_duration(char out[32], unsigned long long ms);
// Like nl_text_duration, but UINT64_MAX is "-". Returns `out`.
const char *nl_format_age(char out[32], uint64_t ms);
// "512 MiB", "1000 bytes": in the largest unit in which it is whole. out holds 32.
void nl_text_bytes(char out[32], unsigned long long bytes);
// "2026-11-23T12:04:31Z" of a wall clock stamp; 0: "-". out holds 32.
void nl_text_time(char out[32], unsigned long long wall_ms);
// Decimal digits only. NL_EINVAL for anything else, or on overflow.
int nl_parse_u64(const char *text, uint64_t *ret);

#endif
