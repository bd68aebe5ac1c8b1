#include "common/trace/headers.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/text.h"

enum { MASKED_LEN_MIN = 4 };  // masking shorter values would hide ordinary text

static char *trim_whitespace(char *text) {
    text += strspn(text, " \t");
    for (size_t len = strlen(text); len > 0 && strchr(" \t\r", text[len - 1]) != NULL; len--) {
        text[len - 1] = '\0';
    }
    return text;
}

// Decodes the text in place. A '%' without two hex digits is kept. Returns false if the text
// encodes a NUL.
static bool percent_decode(char *text) {
    char *out = text;
    for (const char *at = text; *at != '\0'; at++, out++) {
        *out = *at;
        if (*at == '%' && isxdigit((unsigned char)at[1]) && isxdigit((unsigned char)at[2])) {
            *out = (char)strtol((char[]){at[1], at[2], '\0'}, NULL, 16);
            at += 2;
        }
        if (*out == '\0') {
            return false;
        }
    }
    *out = '\0';
    return true;
}

// Returns whether HTTP or gRPC sets this header itself, so that users may not.
static bool is_reserved_header(const char *name) {
    return strncmp(name, "content-", 8) == 0 || strncmp(name, "grpc-", 5) == 0 ||
           strcmp(name, "transfer-encoding") == 0 || strcmp(name, "connection") == 0 ||
           strcmp(name, "te") == 0;
}

// Adds one header, if both HTTP and gRPC allow it. Returns what is wrong with the entry, or NULL.
static const char *add_header_entry(struct nl_otlp_headers *h, char *entry, bool of_file) {
    char *value = entry;
    char *name = trim_whitespace(strsep(&value, of_file ? ":=" : "="));
    if (value == NULL) {
        return of_file ? "is not of the form Name: value" : "is not of the form name=value";
    }
    for (char *at = name; *at != '\0'; at++) {
        *at = (char)tolower((unsigned char)*at);
    }
    if (*name == '\0' || name[strspn(name, "abcdefghijklmnopqrstuvwxyz0123456789._-")] != '\0') {
        return "has an invalid name; use letters, digits, '.', '_' and '-'";
    }
    if (is_reserved_header(name)) {
        return "names a header that nodelink sets itself; remove it";
    }
    bool decoded = of_file || percent_decode(value);
    value = trim_whitespace(value);
    if (!decoded || *value == '\0' || !nl_text_is_printable(value)) {
        return "needs a value of printable ASCII characters";
    }
    if (h->count == NL_OTLP_HEADERS_MAX) {
        return "exceeds the limit of 32 headers";
    }
    h->names[h->count] = name;
    h->values[h->count++] = value;
    return NULL;
}

static int reject_headers(struct nl_otlp_headers *h, const char *problem) {
    nl_otlp_headers_wipe(h);
    snprintf(h->problem, sizeof h->problem, "%s", problem);
    return NL_EINVAL;
}

static int parse_header_list(const char *text, bool of_file, struct nl_otlp_headers *ret) {
    ret->count = 0;
    if (strlen(text) > NL_OTLP_HEADERS_BYTES_MAX) {
        return reject_headers(ret, "is larger than 16 KiB");
    }
    snprintf(ret->text, sizeof ret->text, "%s", text);
    char *rest = ret->text;
    for (unsigned number = 1; rest != NULL; number++) {
        char *entry = trim_whitespace(strsep(&rest, of_file ? "\n" : ","));
        const char *problem =
            *entry == '\0' || *entry == '#' ? NULL : add_header_entry(ret, entry, of_file);
        if (problem != NULL) {
            char where[sizeof ret->problem];
            snprintf(where, sizeof where, "%s %u %s", of_file ? "line" : "entry", number, problem);
            return reject_headers(ret, where);
        }
    }
    return NL_OK;
}

int nl_otlp_headers_parse(const char *list, struct nl_otlp_headers *ret) {
    return parse_header_list(list, false, ret);
}

int nl_otlp_headers_read(const char *path, struct nl_otlp_headers *ret) {
    static const char BOM[] = "\xef\xbb\xbf";
    char *data = NULL;
    size_t len = 0;
    mode_t mode;
    if (nl_fs_is_special(path)) {  // reject pipes, because the file is reread for each request
        return reject_headers(ret, "is not a regular file");
    }
    int rv = nl_fs_read_private(path, NL_OTLP_HEADERS_BYTES_MAX, &data, &len, &mode);
    if (rv != NL_OK) {
        return reject_headers(
            ret, rv == NL_ETOOBIG ? "is larger than 16 KiB" : nl_fs_secret_problem(path, rv));
    }
    rv = strlen(data) != len
             ? reject_headers(ret, "is not UTF-8 text")
             : parse_header_list(data + (strncmp(data, BOM, 3) == 0 ? 3 : 0), true, ret);
    explicit_bzero(data, len);
    free(data);
    return rv;
}

void nl_otlp_headers_wipe(struct nl_otlp_headers *headers) {
    explicit_bzero(headers, sizeof *headers);
}

// Masks each word of a value separately, because a collector may quote only the TOKEN of "Bearer
// TOKEN".
void nl_otlp_headers_mask(const struct nl_otlp_headers *headers, char *text) {
    const char *end = text + strlen(text);
    for (size_t i = 0; i < headers->count; i++) {
        for (const char *word = headers->values[i]; *word != '\0'; word += strspn(word, " ")) {
            size_t len = strcspn(word, " ");
            char *at = text;
            while (len >= MASKED_LEN_MIN &&
                   (at = memmem(at, (size_t)(end - at), word, len)) != NULL) {
                memset(at, '*', len);
                at += len;
            }
            word += len;
        }
    }
}
