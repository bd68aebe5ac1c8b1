#include "common/base/json_text.h"

#include <stdio.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"

// Bytes that stand for themselves from `at` on.
static size_t plain_run(const uint8_t *at, size_t len) {
    size_t n = 0;
    while (n < len && at[n] >= 0x20 && at[n] < 0x7f && at[n] != '"' && at[n] != '\\') {
        n++;
    }
    return n;
}

// Length of the character that begins here; 0: not UTF-8.
static size_t character(const uint8_t *at, size_t len) {
    size_t n = at[0] >= 0xf0 ? 4 : at[0] >= 0xe0 ? 3 : 2;
    return n <= len && nl_text_utf8_ok((const char *)at, n) ? n : 0;
}

static int append_escape(struct nl_buf *out, uint8_t c) {
    static const char SHORT[] = "\"\"\\\\\bb\ff\nn\rr\tt";
    for (size_t i = 0; i + 1 < sizeof SHORT; i += 2) {
        if (SHORT[i] == (char)c) {
            const char pair[2] = {'\\', SHORT[i + 1]};
            return nl_buf_append(out, pair, sizeof pair);
        }
    }
    char text[8];
    int n = snprintf(text, sizeof text, "\\u%04x", c);
    return nl_buf_append(out, text, (size_t)n);
}

int nl_json_append_bytes(struct nl_buf *out, const void *data, size_t len) {
    const uint8_t *at = data;
    int rv = nl_buf_append(out, "\"", 1);
    while (len > 0 && rv == NL_OK) {
        size_t n = plain_run(at, len);
        if (n > 0) {
            rv = nl_buf_append(out, at, n);
        } else if (at[0] < 0x80) {
            n = 1;
            rv = append_escape(out, at[0]);
        } else if ((n = character(at, len)) > 0) {
            rv = nl_buf_append(out, at, n);
        } else {
            n = 1;
            rv = nl_buf_append(out, "\xef\xbf\xbd", 3);
        }
        at += n;
        len -= n;
    }
    return rv == NL_OK ? nl_buf_append(out, "\"", 1) : rv;
}

int nl_json_append_text(struct nl_buf *out, const char *text) {
    return nl_json_append_bytes(out, text, strlen(text));
}

int nl_json_append_base64(struct nl_buf *out, const void *data, size_t len) {
    static const char DIGITS[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    const uint8_t *in = data;
    int rv = nl_buf_reserve(out, (len + 2) / 3 * 4 + 2);
    if (rv == NL_OK) {
        rv = nl_buf_append(out, "\"", 1);
    }
    for (size_t i = 0; i < len && rv == NL_OK; i += 3) {
        size_t left = len - i;
        uint32_t word = (uint32_t)in[i] << 16;
        word |= left > 1 ? (uint32_t)in[i + 1] << 8 : 0;
        word |= left > 2 ? in[i + 2] : 0;
        const char four[4] = {DIGITS[word >> 18], DIGITS[word >> 12 & 63],
                              left > 1 ? DIGITS[word >> 6 & 63] : '=',
                              left > 2 ? DIGITS[word & 63] : '='};
        rv = nl_buf_append(out, four, sizeof four);
    }
    return rv == NL_OK ? nl_buf_append(out, "\"", 1) : rv;
}
