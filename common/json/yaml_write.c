// This file does not use libyaml's emitter, which ignores types and would leave strings such as
// `no` and `010` unquoted.
#include "common/json/yaml_write.h"

#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#define LETTERS "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"

enum { INDENT = 2, ONE_LINE_BYTES_MAX = 60 };

// ---- text --------------------------------------------------------------------

// Decodes the character at *at and advances *at. No validation is needed, because jansson's strings
// are valid UTF-8.
static uint32_t next_character(const char **at) {
    const uint8_t *bytes = (const uint8_t *)*at;
    unsigned len = bytes[0] < 0x80 ? 1 : bytes[0] < 0xe0 ? 2 : bytes[0] < 0xf0 ? 3 : 4;
    uint32_t c = len == 1 ? bytes[0] : bytes[0] & (0x7fu >> len);
    for (unsigned i = 1; i < len; i++) {
        c = c << 6 | (bytes[i] & 0x3fu);
    }
    *at += len;
    return c;
}

// Returns true for control characters, the no-break space (which nl_textfile_clean replaces), line
// separators, invisible characters, direction marks, the byte order mark, and characters that YAML
// forbids.
static bool needs_escape(uint32_t c) {
    return c < 0x20 || (c >= 0x7f && c <= 0xa0) || c == 0x61c || (c >= 0x200b && c <= 0x200f) ||
           (c >= 0x2028 && c <= 0x202e) || (c >= 0x2060 && c <= 0x2069) || c == 0xfeff ||
           c == 0xfffe || c == 0xffff;
}

static bool has_escapes(const char *text, const char *allowed) {
    while (*text != '\0') {
        bool is_allowed = strchr(allowed, *text) != NULL;
        if (needs_escape(next_character(&text)) && !is_allowed) {
            return true;
        }
    }
    return false;
}

// Returns true if the text needs no quotes. It must start with a letter or a slash, so that it
// cannot be read as a number, a date or YAML syntax.
static bool needs_no_quotes(const char *text) {
    static const char *const SPECIAL[] = {"y",   "n",    "yes",   "no",  "on",
                                          "off", "true", "false", "null"};
    size_t len = strlen(text);
    for (size_t i = 0; i < sizeof SPECIAL / sizeof *SPECIAL; i++) {
        if (strcasecmp(text, SPECIAL[i]) == 0) {
            return false;
        }
    }
    return strspn(text, LETTERS "/") > 0 && strspn(text, LETTERS "0123456789/._=@+- ") == len &&
           text[len - 1] != ' ';
}

static void write_quoted(FILE *out, const char *text) {
    bool single = !has_escapes(text, "");
    fputc(single ? '\'' : '"', out);
    while (*text != '\0') {
        const char *start = text;
        uint32_t c = next_character(&text);
        if (c == '\n' || c == '\t') {
            fputs(c == '\n' ? "\\n" : "\\t", out);
        } else if (needs_escape(c)) {
            fprintf(out, "\\u%04x", (unsigned)c);
        } else {
            fputs(single ? (c == '\'' ? "'" : "") : (c == '"' || c == '\\' ? "\\" : ""), out);
            fwrite(start, 1, (size_t)(text - start), out);
        }
    }
    fputc(single ? '\'' : '"', out);
}

static void write_text(FILE *out, const char *text) {
    if (needs_no_quotes(text)) {
        fputs(text, out);
    } else {
        write_quoted(out, text);
    }
}

// Returns true if the text can be written as a YAML block scalar. Leading whitespace would need an
// indentation indicator.
static bool can_use_block_scalar(const char *text) {
    size_t len = strlen(text);
    return strchr(text, '\n') != NULL && !has_escapes(text, "\n\t") &&
           strchr(" \t\n", text[0]) == NULL && strcmp(text + len - 2, "\n\n") != 0;
}

static void write_block(FILE *out, const char *text, int indent) {
    fputs(text[strlen(text) - 1] == '\n' ? "|\n" : "|-\n", out);
    while (*text != '\0') {
        int len = (int)strcspn(text, "\n");
        fprintf(out, "%*s%.*s\n", len > 0 ? indent : 0, "", len, text);
        text += len + (text[len] == '\n');
    }
}

void nl_yaml_write_comment(FILE *out, const char *text, int indent) {
    while (*text != '\0') {
        fprintf(out, "%*s%s", indent, "", *text == '#' ? "" : "# ");
        while (*text != '\0' && *text != '\n') {
            const char *start = text;
            uint32_t c = next_character(&text);
            if (needs_escape(c) && c != '\t') {
                fputc('?', out);
            } else {
                fwrite(start, 1, (size_t)(text - start), out);
            }
        }
        fputc('\n', out);
        text += *text == '\n';
    }
}

// ---- values ------------------------------------------------------------------

static bool fits_on_one_line(const json_t *value) {
    size_t bytes = 0;
    for (size_t i = 0; i < json_array_size(value); i++) {
        const json_t *item = json_array_get(value, i);
        if (json_is_object(item) || json_is_array(item)) {
            return false;
        }
        bytes += json_string_length(item) + strlen(", ");
    }
    return json_object_size(value) == 0 && bytes <= ONE_LINE_BYTES_MAX;
}

static void write_inline(FILE *out, const json_t *value) {
    if (json_is_string(value)) {
        write_text(out, json_string_value(value));
    } else if (json_is_array(value)) {
        fputc('[', out);
        for (size_t i = 0; i < json_array_size(value); i++) {
            fputs(i > 0 ? ", " : "", out);
            write_inline(out, json_array_get(value, i));
        }
        fputc(']', out);
    } else {
        json_dumpf(value, out, JSON_ENCODE_ANY);
    }
}

static void write_entries(FILE *out, json_t *object, int indent, bool line_started);

// Writes the value that follows "KEY:" or "-". `indent` is the indentation of the value's own
// lines.
static void write_value(FILE *out, json_t *value, int indent, bool is_item) {
    if (json_is_string(value) && can_use_block_scalar(json_string_value(value))) {
        fputc(' ', out);
        write_block(out, json_string_value(value), indent);
    } else if (fits_on_one_line(value)) {
        fputc(' ', out);
        write_inline(out, value);
        fputc('\n', out);
    } else if (json_is_object(value)) {
        fputc(is_item ? ' ' : '\n', out);
        write_entries(out, value, indent, is_item);
    } else {
        fputc('\n', out);
        for (size_t i = 0; i < json_array_size(value); i++) {
            fprintf(out, "%*s-", indent, "");
            write_value(out, json_array_get(value, i), indent + INDENT, true);
        }
    }
}

static void write_entries(FILE *out, json_t *object, int indent, bool line_started) {
    const char *key;
    json_t *value;
    json_object_foreach(object, key, value) {
        fprintf(out, "%*s", line_started ? 0 : indent, "");
        line_started = false;
        write_text(out, key);
        fputc(':', out);
        write_value(out, value, indent + INDENT, false);
    }
}

char *nl_yaml_write(json_t *object) {
    char *text = NULL;
    size_t len = 0;
    FILE *out = open_memstream(&text, &len);
    if (out == NULL) {
        return NULL;
    }
    write_entries(out, object, 0, false);
    bool failed = ferror(out) != 0;
    if (fclose(out) != 0 || failed) {
        free(text);
        return NULL;
    }
    return text;
}
