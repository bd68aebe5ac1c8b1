#include "common/term/columns.h"

#include <locale.h>
#include <pthread.h>
#include <stdint.h>
#include <string.h>
#include <wchar.h>

#include "common/base/text.h"

#define MARK "..."
enum { MARK_LEN = sizeof MARK - 1 };

// glibc reads the widths of characters from this locale, which a minimal host may lack.
static locale_t utf8;
static pthread_once_t once = PTHREAD_ONCE_INIT;

static void create_utf8_locale(void) {
    utf8 = newlocale(LC_CTYPE_MASK, "C.UTF-8", (locale_t)0);
}

// Returns the length in bytes of the character at `text` (0 at the end), and its width in
// *ret_columns. An invalid byte takes one column, and so does every character if the locale is
// missing.
static size_t measure_next_char(const char *text, size_t *ret_columns) {
    uint32_t c = 0;
    size_t len = nl_text_utf8_char(text, strnlen(text, 4), &c);
    *ret_columns = 1;
    if (len == 0) {
        return *text != '\0';
    }
    int wide = wcwidth((wchar_t)c);
    *ret_columns = wide >= 0 ? (size_t)wide : 1;
    return len;
}

static locale_t use_utf8_locale(void) {
    pthread_once(&once, create_utf8_locale);
    return uselocale(utf8);
}

size_t nl_text_columns(const char *text) {
    locale_t before = use_utf8_locale();
    size_t sum = 0, columns = 0;
    for (size_t len; (len = measure_next_char(text, &columns)) > 0; text += len) {
        sum += columns;
    }
    uselocale(before);
    return sum;
}

// Returns the length of the longest prefix of whole characters that is at most `bytes` long and at
// most `columns` wide.
static size_t fitting_prefix_len(const char *text, size_t bytes, size_t columns) {
    size_t at = 0, used = 0, wide = 0;
    for (size_t len; (len = measure_next_char(text + at, &wide)) > 0; at += len) {
        if (at + len > bytes || used + wide > columns) {
            break;
        }
        used += wide;
    }
    return at;
}

void nl_text_fit(char *out, size_t size, const char *text, size_t columns) {
    locale_t before = use_utf8_locale();
    size_t len = fitting_prefix_len(text, size - 1, columns);
    bool cut = text[len] != '\0';
    if (cut) {
        len = fitting_prefix_len(text, size - 1 - MARK_LEN, columns);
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
    locale_t before = use_utf8_locale();
    size_t room = size - 1 - MARK_LEN;
    if (len > room) {
        len = fitting_prefix_len(text, room, SIZE_MAX);
    }
    size_t fits = fitting_prefix_len(more, room - len, SIZE_MAX);
    uselocale(before);
    memcpy(text + len, more, fits);
    memcpy(text + len + fits, MARK, MARK_LEN + 1);
}
