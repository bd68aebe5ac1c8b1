#include "common/base/json_text.h"

#include <stdio.h>
#include <string.h>

#include "common/base/crypto.h"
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
        } else if ((n = nl_text_utf8_char((const char *)at, len, nullptr)) > 0) {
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
    int rv = nl_buf_reserve(out, NL_BASE64_SIZE(len) + 1);
    if (rv != NL_OK) {
        return rv;
    }
    out->data[out->len++] = '"';
    out->len += nl_base64_encode(data, len, (char *)out->data + out->len);
    out->data[out->len++] = '"';
    return NL_OK;
}
