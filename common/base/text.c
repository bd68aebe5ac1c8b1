#include "common/base/text.h"

#include <openssl/asn1.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "common/base/buf.h"
#include "common/base/err.h"

enum { ID_LEN_MAX = 128, LABEL_KEY_MAX = 64, LABEL_VALUE_MAX = 256, FORMAT_SIZE = 1024 };

bool nl_text_is_digit(char c) {
    return c >= '0' && c <= '9';
}

bool nl_text_is_one_of(char c, const char *set) {
    return c != '\0' && strchr(set, c) != NULL;
}

bool nl_text_starts_with(const char *text, const char *prefix) {
    return strncmp(text, prefix, strlen(prefix)) == 0;
}

bool nl_text_ends_with(const char *text, const char *suffix) {
    size_t len = strlen(text), suffix_len = strlen(suffix);
    return len >= suffix_len && strcmp(text + len - suffix_len, suffix) == 0;
}

bool nl_text_is_among(const char *word, char *const *list, size_t n) {
    while (n > 0 && strcmp(list[n - 1], word) != 0) {
        n--;
    }
    return n > 0;
}

bool nl_text_is_printable(const char *text) {
    while (*text >= ' ' && *text <= '~') {
        text++;
    }
    return *text == '\0';
}

void nl_text_list_free(char **list) {
    for (size_t i = 0; list != nullptr && list[i] != nullptr; i++) {
        free(list[i]);
    }
    free(list);
}

bool nl_text_is_below(const char *path, const char *directory) {
    size_t len = strlen(directory);
    return strncmp(path, directory, len) == 0 && path[len] == '/';
}

int nl_text_compare(const void *a, const void *b) {
    return strcmp(*(char *const *)a, *(char *const *)b);
}

bool nl_text_is_listed(const char *word, const char *const *list) {
    while (*list != NULL && strcmp(*list, word) != 0) {
        list++;
    }
    return *list != NULL;
}

const char *nl_text_last_component(const char *path, size_t *ret_len) {
    size_t end = strlen(path);
    while (end > 0 && path[end - 1] == '/') {
        end--;
    }
    size_t start = end;
    while (start > 0 && path[start - 1] != '/') {
        start--;
    }
    *ret_len = end - start;
    return path + start;
}

const char *nl_text_next_line(const char *line) {
    size_t len = strcspn(line, "\n");
    return line + len + (line[len] == '\n');
}

// Replicated rules depend on this result, and what UTF8_getc accepts beyond Unicode's scalar values
// differs between versions of OpenSSL. So the range is checked here.
size_t nl_text_utf8_char(const char *s, size_t len, uint32_t *ret) {
    unsigned long c = 0;
    int n = UTF8_getc((const unsigned char *)s, len < 4 ? (int)len : 4, &c);
    if (n <= 0 || c == 0 || c > 0x10FFFF || (c >= 0xD800 && c <= 0xDFFF)) {
        return 0;
    }
    if (ret != nullptr) {
        *ret = (uint32_t)c;
    }
    return (size_t)n;
}

bool nl_text_utf8_ok(const char *s, size_t len) {
    size_t at = 0;
    while (at < len) {
        bool is_ascii = (signed char)s[at] > 0;  // most text, which is not worth a call
        size_t n = is_ascii ? 1 : nl_text_utf8_char(s + at, len - at, nullptr);
        if (n == 0) {
            return false;
        }
        at += n;
    }
    return true;
}

void nl_text_utf8_mend(char *s) {
    size_t len = strlen(s);
    for (size_t at = 0; at < len;) {
        size_t n = nl_text_utf8_char(s + at, len - at, nullptr);
        if (n == 0) {
            s[at] = '?';
        }
        at += n == 0 ? 1 : n;
    }
}

size_t nl_text_whole_len(const char *s, size_t len) {
    for (size_t back = 1; back <= 3 && back <= len; back++) {
        unsigned char c = (unsigned char)s[len - back];
        if ((c & 0xC0) != 0x80) {
            size_t needed = 1u + (c >= 0xC2) + (c >= 0xE0) + (c >= 0xF0);
            return c <= 0xF4 && back < needed ? len - back : len;
        }
    }
    return len;
}

size_t nl_text_piece_len(const char *s, size_t len) {
    size_t start = 0, end = nl_text_whole_len(s, len);
    while (start < 3 && start < end && ((unsigned char)s[start] & 0xC0) == 0x80) {
        start++;
    }
    if (end == 0 || (start == 0 && end == len) || !nl_text_utf8_ok(s + start, end - start)) {
        return len;
    }
    return start > 0 ? start : end;
}

// Skips the argument of the conversion at `at`, which starts with its length modifier.
static void skip_argument(const char *at, va_list *args) {
    char conversion = at[strspn(at, "hljztL")];
    bool is_float = strchr("aAeEfFgG", conversion) != NULL;
    // NOLINTBEGIN(bugprone-branch-clone): the types differ
    if (conversion == 's' || conversion == 'p') {
        (void)va_arg(*args, const void *);
    } else if (is_float && at[0] == 'L') {
        (void)va_arg(*args, long double);
    } else if (is_float) {
        (void)va_arg(*args, double);
    } else if (at[0] == 'j' || (at[0] == 'l' && at[1] == 'l')) {
        (void)va_arg(*args, long long);
    } else if (at[0] == 'l' || at[0] == 'z' || at[0] == 't') {
        (void)va_arg(*args, long);
    } else if (conversion != '%' && conversion != 'm') {
        (void)va_arg(*args, int);
    }
    // NOLINTEND(bugprone-branch-clone)
}

// Lowers the precision in the `n` digits at `digits` so that it splits no character of `text`.
static void lower_precision(char *digits, size_t n, const char *text) {
    size_t max = strtoul(digits, NULL, 10);
    if (text == NULL || strnlen(text, max) < max) {
        return;
    }
    for (size_t len = nl_text_whole_len(text, max); n > 0; len /= 10) {
        digits[--n] = (char)('0' + len % 10);
    }
}

static void lower_precisions(char *fmt, va_list *args) {
    for (char *at = strchr(fmt, '%'); at != NULL; at = strchr(at, '%')) {
        char *precision = NULL;
        for (at++; *at != '\0' && strchr("-+ #'0123456789.*", *at) != NULL; at++) {
            if (*at == '*') {
                (void)va_arg(*args, int);
            } else if (*at == '.' && at[1] != '*') {
                precision = at + 1;
            }
        }
        if (*at == 's' && precision != NULL) {
            lower_precision(precision, (size_t)(at - precision), va_arg(*args, const char *));
        } else {
            skip_argument(at, args);
        }
        at += *at == '%';
    }
}

int nl_text_vformat(char *out, size_t size, const char *fmt, va_list args) {
    char lowered[FORMAT_SIZE];
    if (strchr(fmt, '.') != NULL && strlen(fmt) < sizeof lowered) {
        va_list copy;
        va_copy(copy, args);
        memcpy(lowered, fmt, strlen(fmt) + 1);
        lower_precisions(lowered, &copy);
        va_end(copy);
        fmt = lowered;
    }
    int n = vsnprintf(out, size, fmt, args);
    if (n > 0 && size > 0 && (size_t)n >= size) {
        out[nl_text_whole_len(out, size - 1)] = '\0';
    }
    return n;
}

int nl_text_format(char *out, size_t size, const char *fmt, ...) {
    va_list args;
    va_start(args, fmt);
    int n = nl_text_vformat(out, size, fmt, args);
    va_end(args);
    return n;
}

static bool alnum(char c) {
    return (c >= 'A' && c <= 'Z') || (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9');
}

bool nl_text_id_ok(const char *s) {
    if (s == NULL || s[0] == '\0' || s[0] == '-' || s[0] == '.') {
        return false;
    }
    size_t i = 0;
    for (; s[i] != '\0'; i++) {
        if (i >= ID_LEN_MAX || (!alnum(s[i]) && strchr("._:-", s[i]) == NULL)) {
            return false;
        }
    }
    return true;
}

bool nl_text_label_ok(const char *key, const char *value) {
    return nl_text_id_ok(key) && strlen(key) <= LABEL_KEY_MAX && strlen(value) <= LABEL_VALUE_MAX;
}

static bool plain_word(const char *word) {
    if (word[0] == '\0') {
        return false;
    }
    for (const char *p = word; *p != '\0'; p++) {
        if (!alnum(*p) && strchr("_-+=./:,@%", *p) == NULL) {
            return false;
        }
    }
    // A word with '=' in command position would be read as an assignment.
    return strchr(word, '=') == NULL;
}

static int quote_into(struct nl_buf *out, const char *word) {
    if (plain_word(word)) {
        return nl_buf_append(out, word, strlen(word));
    }
    int rv = nl_buf_append(out, "'", 1);
    while (rv == NL_OK && *word != '\0') {
        size_t run = 0;  // ASan's strcspn() would read the whole rest for each quote
        while (word[run] != '\0' && word[run] != '\'') {
            run++;
        }
        rv = nl_buf_append(out, word, run);
        word += run;
        if (rv == NL_OK && *word == '\'') {
            rv = nl_buf_append(out, "'\\''", 4);
            word++;
        }
    }
    return rv == NL_OK ? nl_buf_append(out, "'", 1) : rv;
}

char *nl_text_shell_quote(const char *word) {
    struct nl_buf out;
    nl_buf_init(&out, 0);
    return nl_buf_take_text(&out, quote_into(&out, word));
}

char *nl_text_shell_join(char *const *argv, size_t n) {
    struct nl_buf out;
    nl_buf_init(&out, 0);
    int rv = NL_OK;
    for (size_t i = 0; i < n && rv == NL_OK; i++) {
        if (i > 0) {
            rv = nl_buf_append(&out, " ", 1);
        }
        if (rv == NL_OK) {
            rv = quote_into(&out, argv[i]);
        }
    }
    return nl_buf_take_text(&out, rv);
}

const char *nl_format_age(char out[32], uint64_t ms) {
    if (ms == UINT64_MAX) {
        snprintf(out, 32, "-");
    } else {
        nl_text_duration(out, ms);
    }
    return out;
}

void nl_text_bytes(char out[32], unsigned long long bytes) {
    static const char *const units[] = {"bytes", "KiB", "MiB", "GiB"};
    size_t unit = 0;
    for (; unit < 3 && bytes > 0 && bytes % 1024 == 0; unit++) {
        bytes /= 1024;
    }
    snprintf(out, 32, "%llu %s", bytes, units[unit]);
}

void nl_text_duration(char out[32], unsigned long long ms) {
    unsigned long long s = ms / 1000, m = s / 60, h = m / 60, d = h / 24;
    if (ms < 1000) {
        snprintf(out, 32, "%llums", ms);
    } else if (s < 60 && ms % 1000 >= 100) {
        snprintf(out, 32, "%llu.%llus", s, ms % 1000 / 100);
    } else if (s < 60) {
        snprintf(out, 32, "%llus", s);
    } else if (m < 60) {
        snprintf(out, 32, "%llum%02llus", m, s % 60);
    } else if (h < 24) {
        snprintf(out, 32, "%lluh%02llum", h, m % 60);
    } else {
        snprintf(out, 32, "%llud%02lluh", d, h % 24);
    }
}

void nl_text_time(char out[32], unsigned long long wall_ms) {
    time_t seconds = (time_t)(wall_ms / 1000);
    struct tm tm;
    if (wall_ms == 0 || gmtime_r(&seconds, &tm) == NULL ||
        strftime(out, 32, "%Y-%m-%dT%H:%M:%SZ", &tm) == 0) {
        snprintf(out, 32, "-");
    }
}

int nl_parse_u64(const char *text, uint64_t *ret) {
    uint64_t v = 0;
    if (text[0] == '\0') {
        return NL_EINVAL;
    }
    for (; *text != '\0'; text++) {
        if (*text < '0' || *text > '9') {
            return NL_EINVAL;
        }
        uint64_t digit = (uint64_t)(*text - '0');
        if (v > (UINT64_MAX - digit) / 10) {
            return NL_EINVAL;
        }
        v = v * 10 + digit;
    }
    *ret = v;
    return NL_OK;
}
