#include "common/config/textfile.h"

#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/fs.h"

enum { TOKEN_FILE_MAX = 64 * 1024 };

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
    if (memchr(take_data, '\0', len) != NULL) {
        explicit_bzero(take_data, len);
        free(take_data);
        return NL_EINVAL;
    }
    normalize_text(take_data, keep_spaces);
    *ret = take_data;
    return NL_OK;
}

const char *nl_textfile_problem(int err) {
    return err == NL_EINVAL ? "it is not text in UTF-8; save it as UTF-8" : nl_strerror(err);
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

// A token file that was saved as UTF-16 must not lock out its host. Tokens are ASCII, so the file
// has the token's bytes between NULs, after a byte order mark. None of these occurs in UTF-8 text.
// Returns the new length. Anything but ASCII is left as it is, and then refused for its NULs.
static size_t narrow_ascii(char *data, size_t len) {
    size_t kept = 0;
    for (size_t i = 0; i < len; i++) {
        if ((uint8_t)data[i] > 0x7f && (i >= 2 || (uint8_t)data[i] < 0xfe)) {
            return len;
        }
    }
    for (size_t i = 0; i < len; i++) {
        if (data[i] != '\0' && (uint8_t)data[i] <= 0x7f) {
            data[kept++] = data[i];
        }
    }
    memset(data + kept, 0, len - kept);
    return kept;
}

int nl_textfile_read_token(const char *path, char **ret) {
    char *data = NULL, *text = NULL;
    size_t len = 0;
    mode_t mode;
    int rv = nl_fs_read_private(path, TOKEN_FILE_MAX, &data, &len, &mode);
    rv = rv == NL_OK ? nl_textfile_clean(data, narrow_ascii(data, len), &text) : rv;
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
