#include "common/trace/headers.h"

#include <ctype.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/fs.h"

enum { MASKED_LEN_MIN = 4 };  // shorter words would mask ordinary text

static char *trim(char *text) {
    text += strspn(text, " \t");
    for (size_t len = strlen(text); len > 0 && strchr(" \t\r", text[len - 1]) != NULL; len--) {
        text[len - 1] = '\0';
    }
    return text;
}

// In place. A '%' without two hex digits stays as it is. False: the text encodes a NUL.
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

static bool is_printable(const char *text) {
    while (*text >= ' ' && *text <= '~') {
        text++;
    }
    return *text == '\0';
}

// The transport sets these.
static bool is_reserved(const char *name) {
    return strncmp(name, "content-", 8) == 0 || strncmp(name, "grpc-", 5) == 0 ||
           strcmp(name, "transfer-encoding") == 0 || strcmp(name, "connection") == 0 ||
           strcmp(name, "te") == 0;
}

// Returns what is wrong with the entry, or NULL. Only what both HTTP and gRPC allow is accepted.
static const char *add(struct nl_otlp_headers *h, char *entry, bool of_file) {
    char *value = entry;
    char *name = trim(strsep(&value, of_file ? ":=" : "="));
    if (value == NULL) {
        return of_file ? "is not of the form Name: value" : "is not of the form name=value";
    }
    for (char *at = name; *at != '\0'; at++) {
        *at = (char)tolower((unsigned char)*at);
    }
    if (*name == '\0' || name[strspn(name, "abcdefghijklmnopqrstuvwxyz0123456789._-")] != '\0') {
        return "has an invalid name; use letters, digits, '.', '_' and '-'";
    }
    if (is_reserved(name)) {
        return "names a header that nodelink sets itself; remove it";
    }
    bool decoded = of_file || percent_decode(value);
    value = trim(value);
    if (!decoded || *value == '\0' || !is_printable(value)) {
        return "needs a value of printable ASCII characters";
    }
    if (h->count == NL_OTLP_HEADERS_MAX) {
        return "exceeds the limit of 32 headers";
    }
    h->names[h->count] = name;
    h->values[h->count++] = value;
    return NULL;
}

static int refuse(struct nl_otlp_headers *h, const char *problem) {
    nl_otlp_headers_wipe(h);
    snprintf(h->problem, sizeof h->problem, "%s", problem);
    return NL_EINVAL;
}

static int parse(const char *text, bool of_file, struct nl_otlp_headers *ret) {
    ret->count = 0;
    if (strlen(text) > NL_OTLP_HEADERS_BYTES_MAX) {
        return refuse(ret, "is larger than 16 KiB");
    }
    snprintf(ret->text, sizeof ret->text, "%s", text);
    char *rest = ret->text;
    for (unsigned number = 1; rest != NULL; number++) {
        char *entry = trim(strsep(&rest, of_file ? "\n" : ","));
        const char *problem = *entry == '\0' || *entry == '#' ? NULL : add(ret, entry, of_file);
        if (problem != NULL) {
            char where[sizeof ret->problem];
            snprintf(where, sizeof where, "%s %u %s", of_file ? "line" : "entry", number, problem);
            return refuse(ret, where);
        }
    }
    return NL_OK;
}

int nl_otlp_headers_parse(const char *list, struct nl_otlp_headers *ret) {
    return parse(list, false, ret);
}

int nl_otlp_headers_read(const char *path, struct nl_otlp_headers *ret) {
    static const char BOM[] = "\xef\xbb\xbf";
    char *data = NULL;
    size_t len = 0;
    mode_t mode;
    if (nl_fs_is_special(path)) {  // it is read again for each request
        return refuse(ret, "is not a regular file");
    }
    int rv = nl_fs_read_private(path, NL_OTLP_HEADERS_BYTES_MAX, &data, &len, &mode);
    if (rv != NL_OK) {
        return refuse(ret,
                      rv == NL_ETOOBIG ? "is larger than 16 KiB" : nl_fs_secret_problem(path, rv));
    }
    rv = strlen(data) != len ? refuse(ret, "is not UTF-8 text")
                             : parse(data + (strncmp(data, BOM, 3) == 0 ? 3 : 0), true, ret);
    explicit_bzero(data, len);
    free(data);
    return rv;
}

void nl_otlp_headers_wipe(struct nl_otlp_headers *headers) {
    explicit_bzero(headers, sizeof *headers);
}

// Word by word, because the token of "Bearer TOKEN" may be quoted alone.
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
