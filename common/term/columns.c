#include "common/term/columns.h"

#include <locale.h>
#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>
#include <string.h>
#include <wchar.h>

#define MARK "..."
enum { MARK_LEN = sizeof MARK - 1, UTF8_LEN_MAX = 4 };

// glibc knows widths by character set, and it has this one without any files (since 2.35).
static locale_t utf8;
static pthread_once_t once = PTHREAD_ONCE_INIT;

static void make_locale(void) {
    utf8 = newlocale(LC_CTYPE_MASK, "C.UTF-8", (locale_t)0);
}

// Bytes of the character at `text`, 0 at the end; *ret_columns: what it takes. What is no character
// counts as one of a byte, and so does everything where the locale is missing.
static size_t next(const char *text, size_t *ret_columns) {
    mbstate_t state = {0};
    wchar_t c = 0;
    size_t left = strnlen(text, UTF8_LEN_MAX), len = mbrtowc(&c, text, left, &state);
    *ret_columns = 1;
    if (*text == '\0' || len == 0 || len > left) {
        return *text != '\0';
    }
    int wide = wcwidth(c);
    *ret_columns = wide >= 0 ? (size_t)wide : 1;
    return len;
}

static locale_t enter(void) {
    pthread_once(&once, make_locale);
    return uselocale(utf8);
}

size_t nl_text_columns(const char *text) {
    locale_t before = enter();
    size_t sum = 0, columns = 0;
    for (size_t len; (len = next(text, &columns)) > 0; text += len) {
        sum += columns;
    }
    uselocale(before);
    return sum;
}

// The most bytes of whole characters that fit into both.
static size_t fitting(const char *text, size_t bytes, size_t columns) {
    size_t at = 0, used = 0, wide = 0;
    for (size_t len; (len = next(text + at, &wide)) > 0; at += len) {
        if (at + len > bytes || used + wide > columns) {
            break;
        }
        used += wide;
    }
    return at;
}

void nl_text_fit(char *out, size_t size, const char *text, size_t columns) {
    locale_t before = enter();
    size_t len = fitting(text, size - 1, columns);
    bool cut = text[len] != '\0';
    if (cut) {
        len = fitting(text, size - 1 - MARK_LEN, columns);
    }
    uselocale(before);
    memmove(out, text, len);
    memcpy(out + len, cut ? MARK : "", cut ? MARK_LEN + 1 : 1);
}

void nl_text_append(char *text, size_t size, const char *more) {
    size_t len = strlen(text);
    if (len + strlen(more) < size) {
        memcpy(text + len, more, strlen(more) + 1);
        return;
    }
    locale_t before = enter();
    size_t room = size - 1 - MARK_LEN;
    if (len > room) {
        len = fitting(text, room, SIZE_MAX);
    }
    size_t fits = fitting(more, room - len, SIZE_MAX);
    uselocale(before);
    memcpy(text + len, more, fits);
    memcpy(text + len + fits, MARK, MARK_LEN + 1);
}
