#include "common/config/textfile.h"

#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/text.h"

enum { TOKEN_FILE_MAX = 64 * 1024 };

// ---- UTF-16 ------------------------------------------------------------------

static uint32_t read_utf16_unit(const uint8_t *data, size_t at, bool big) {
    return big ? (uint32_t)(data[at] << 8 | data[at + 1])
               : (uint32_t)(data[at + 1] << 8 | data[at]);
}

static size_t put_utf8(uint8_t *out, uint32_t c) {
    if (c < 0x80) {
        out[0] = (uint8_t)c;
        return 1;
    }
    if (c < 0x800) {
        out[0] = (uint8_t)(0xc0 | c >> 6);
        out[1] = (uint8_t)(0x80 | (c & 0x3f));
        return 2;
    }
    size_t n = c < 0x10000 ? 3 : 4;
    for (size_t i = n; i-- > 1; c >>= 6) {
        out[i] = (uint8_t)(0x80 | (c & 0x3f));
    }
    out[0] = (uint8_t)((n == 3 ? 0xe0 : 0xf0) | c);
    return n;
}

// Decodes the character at *at and advances *at. UINT32_MAX: an unpaired surrogate.
static uint32_t decode_utf16_char(const uint8_t *data, size_t len, bool big, size_t *at) {
    uint32_t c = read_utf16_unit(data, *at, big);
    *at += 2;
    if (c < 0xd800 || c > 0xdfff) {
        return c;
    }
    uint32_t low = c < 0xdc00 && *at + 1 < len ? read_utf16_unit(data, *at, big) : 0;
    *at += 2;
    return low >= 0xdc00 && low <= 0xdfff ? 0x10000 + ((c - 0xd800) << 10) + (low - 0xdc00)
                                          : UINT32_MAX;
}

// Converts UTF-16 to a NUL-terminated UTF-8 string that the caller frees. May return NL_ENOMEM or
// NL_EINVAL.
static int utf16_to_utf8(const uint8_t *data, size_t len, bool big, char **ret, size_t *ret_len) {
    uint8_t *out = calloc(1, len / 2 * 3 + 1);
    size_t n = 0, at = 0;
    if (out == NULL) {
        return NL_ENOMEM;
    }
    while (at + 1 < len) {
        uint32_t c = decode_utf16_char(data, len, big, &at);
        if (c == UINT32_MAX) {
            free(out);
            return NL_EINVAL;
        }
        n += put_utf8(out + n, c);
    }
    out[n] = '\0';
    *ret = (char *)out;
    *ret_len = n;
    return NL_OK;
}

// Without a byte order mark, zero bytes reveal UTF-16, because these files are mostly ASCII.
static bool is_utf16(const uint8_t *data, size_t len, bool *ret_big) {
    if (len < 2 || len % 2 != 0) {
        return false;
    }
    *ret_big = (data[0] == 0xfe && data[1] == 0xff) || (data[0] == 0 && data[1] != 0);
    return *ret_big || (data[0] == 0xff && data[1] == 0xfe) || (data[0] != 0 && data[1] == 0);
}

// ---- lines -------------------------------------------------------------------

// In place: removes the byte order mark and converts line ends to '\n'. Without `keep_spaces`, it
// also converts no-break spaces to ' '.
static void normalize_text(char *text, bool keep_spaces) {
    const char *from = strncmp(text, "\xef\xbb\xbf", 3) == 0 ? text + 3 : text;
    char *to = text;
    while (*from != '\0') {
        if (from[0] == '\r') {
            *to++ = '\n';
            from += from[1] == '\n' ? 2 : 1;
        } else if (!keep_spaces && from[0] == '\xc2' && from[1] == '\xa0') {
            *to++ = ' ';
            from += 2;
        } else {
            *to++ = *from++;
        }
    }
    // Wipe the rest of the buffer, which may still hold part of a token.
    memset(to, 0, (size_t)(from - to) + 1);
}

static int decode_text(char *take_data, size_t len, bool keep_spaces, char **ret) {
    bool big = false;
    char *text = take_data;
    if (is_utf16((const uint8_t *)take_data, len, &big)) {
        size_t raw_len = len;
        int rv = utf16_to_utf8((const uint8_t *)take_data, raw_len, big, &text, &len);
        explicit_bzero(take_data, raw_len);
        free(take_data);
        if (rv != NL_OK) {
            return rv;
        }
    }
    if (memchr(text, '\0', len) != NULL) {
        free(text);
        return NL_EINVAL;
    }
    normalize_text(text, keep_spaces);
    *ret = text;
    return NL_OK;
}

int nl_textfile_clean(char *take_data, size_t len, char **ret) {
    return decode_text(take_data, len, false, ret);
}

int nl_textfile_read_verbatim(const char *path, size_t limit, char **ret) {
    char *data = NULL;
    size_t len = 0;
    int rv = nl_fs_read(path, limit, &data, &len);
    return rv == NL_OK ? decode_text(data, len, true, ret) : rv;
}

int nl_textfile_read(const char *path, size_t limit, char **ret) {
    char *data = NULL;
    size_t len = 0;
    int rv = nl_fs_read(path, limit, &data, &len);
    return rv == NL_OK ? nl_textfile_clean(data, len, ret) : rv;
}

int nl_textfile_read_token(const char *path, char **ret) {
    char *data = NULL, *text = NULL;
    size_t len = 0;
    mode_t mode;
    int rv = nl_fs_read_private(path, TOKEN_FILE_MAX, &data, &len, &mode);
    rv = rv == NL_OK ? nl_textfile_clean(data, len, &text) : rv;
    if (rv != NL_OK) {
        return rv;
    }
    const char *line = text + strspn(text, " \t\n");
    len = strcspn(line, "\n");
    bool alone = len > 0 && line[len + strspn(line + len, " \t\n")] == '\0';
    while (len > 0 && (line[len - 1] == ' ' || line[len - 1] == '\t')) {
        len--;
    }
    char *token = alone ? strndup(line, len) : NULL;
    explicit_bzero(text, strlen(text));
    free(text);
    if (token == NULL) {
        return alone ? NL_ENOMEM : NL_EINVAL;
    }
    *ret = token;
    return NL_OK;
}
