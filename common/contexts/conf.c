#include "common/contexts/conf.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/text.h"

// Returns the length of the line's key, or 0 for a comment or an empty line.
static size_t parse_line_key(const char *line, const char **ret) {
    line += strspn(line, " \t");
    *ret = line;
    return *line == '#' ? 0 : strcspn(line, " \t=\r\n");
}

// Returns the rest of the first line that has this key, or NULL.
static const char *find_key(const char *text, const char *key, size_t len) {
    for (; *text != '\0'; text = nl_text_next_line(text)) {
        const char *other;
        if (parse_line_key(text, &other) == len && memcmp(other, key, len) == 0) {
            return other + len;
        }
    }
    return NULL;
}

// Removes the lines of `text` whose key starts a line of `keys`, and appends `more`.
static char *replace_lines(const char *text, const char *keys, const char *more) {
    char *merged = NULL;
    size_t size;
    FILE *out = open_memstream(&merged, &size);
    if (out == NULL) {
        return NULL;
    }
    for (const char *line = text, *next; *line != '\0'; line = next) {
        const char *key;
        size_t len = parse_line_key(line, &key);
        next = nl_text_next_line(line);
        if (len == 0 || find_key(keys, key, len) == NULL) {
            fwrite(line, 1, (size_t)(next - line), out);
            fputs(*next == '\0' && next[-1] != '\n' ? "\n" : "", out);
        }
    }
    fputs(more, out);
    return fclose(out) == 0 ? merged : NULL;
}

char *nl_conf_with(const char *text, const char *more) {
    return replace_lines(text, more, more);
}

char *nl_conf_without(const char *text, const char *key) {
    return replace_lines(text, key, "");
}

unsigned long long nl_conf_number(const char *text, const char *key) {
    const char *rest = find_key(text, key, strlen(key));
    return rest != NULL ? strtoull(rest + strspn(rest, " \t=\""), NULL, 10) : 0;
}

static char *parse_line_value(const char *at) {
    size_t len = strcspn(at, "\r\n");
    const char *quote = *at == '"' || *at == '\'' ? memchr(at + 1, *at, len - 1) : NULL;
    if (quote != NULL) {
        return strndup(at + 1, (size_t)(quote - at) - 1);
    }
    for (size_t i = 0; i < len; i++) {
        if (at[i] == '#' && (i == 0 || at[i - 1] == ' ' || at[i - 1] == '\t')) {
            len = i;
        }
    }
    while (len > 0 && (at[len - 1] == ' ' || at[len - 1] == '\t')) {
        len--;
    }
    return len > 0 ? strndup(at, len) : NULL;
}

char *nl_conf_text(const char *text, const char *key) {
    const char *rest = find_key(text, key, strlen(key));
    return rest != NULL ? parse_line_value(rest + strspn(rest, " \t=")) : NULL;
}
