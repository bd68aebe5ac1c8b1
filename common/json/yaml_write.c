// libyaml's emitter writes the document. This file chooses the styles, because the emitter ignores
// types and would leave strings such as `no` and `010` unquoted.
#include "common/json/yaml_write.h"

#include <glib.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <yaml.h>

#include "common/base/buf.h"
#include "common/base/err.h"

#define LETTERS "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
// The emitter does not indent a list below its key, but it indents a mapping. So such a list is
// wrapped in a mapping with this key, which is then deleted. protect_text() never returns it.
#define LIST_KEY "list%"

enum { ONE_LINE_BYTES_MAX = 60 };

// ---- text --------------------------------------------------------------------

// Returns true for control characters, the no-break space (which nl_textfile_clean replaces), line
// separators, invisible characters, direction marks, the byte order mark, and characters that YAML
// forbids.
static bool needs_escape(gunichar c) {
    return c < 0x20 || (c >= 0x7f && c <= 0xa0) || c == 0x61c || (c >= 0x200b && c <= 0x200f) ||
           (c >= 0x2028 && c <= 0x202e) || (c >= 0x2060 && c <= 0x2069) || c == 0xfeff ||
           c == 0xfffe || c == 0xffff;
}

static bool has_escapes(const char *text, const char *allowed) {
    for (; *text != '\0'; text = g_utf8_next_char(text)) {
        if (needs_escape(g_utf8_get_char(text)) && strchr(allowed, *text) == NULL) {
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

// Returns true if the text can be written as a YAML block scalar. Leading whitespace would need an
// indentation indicator.
static bool can_use_block_scalar(const char *text) {
    size_t len = strlen(text);
    return strchr(text, '\n') != NULL && !has_escapes(text, "\n\t") &&
           strchr(" \t\n", text[0]) == NULL && strcmp(text + len - 2, "\n\n") != 0;
}

static yaml_scalar_style_t choose_style(const char *text, bool in_block) {
    if (in_block && can_use_block_scalar(text)) {
        return YAML_LITERAL_SCALAR_STYLE;
    }
    if (needs_no_quotes(text)) {
        return YAML_PLAIN_SCALAR_STYLE;
    }
    return has_escapes(text, "") ? YAML_DOUBLE_QUOTED_SCALAR_STYLE
                                 : YAML_SINGLE_QUOTED_SCALAR_STYLE;
}

// The emitter escapes all non-ASCII characters, and turns a script with a tab or a trailing space
// into one quoted line. Characters that must stay readable pass through it percent-encoded.
static char *protect_text(const char *text, bool is_block) {
    GString *out = g_string_new(nullptr);
    while (*text != '\0') {
        gunichar c = g_utf8_get_char(text);
        bool protect =
            c == '%' || (c > 0x7f && !needs_escape(c)) || (is_block && c != '\n' && c <= ' ');
        for (const char *end = g_utf8_next_char(text); text < end; text++) {
            g_string_append_printf(out, protect ? "%%%02X" : "%c", (unsigned char)*text);
        }
    }
    return g_string_free(out, false);
}

void nl_yaml_write_comment(FILE *out, const char *text, int indent) {
    while (*text != '\0') {
        fprintf(out, "%*s%s", indent, "", *text == '#' ? "" : "# ");
        for (; *text != '\0' && *text != '\n'; text = g_utf8_next_char(text)) {
            bool hide = needs_escape(g_utf8_get_char(text)) && *text != '\t';
            fwrite(hide ? "?" : text, 1, hide ? 1 : (size_t)(g_utf8_next_char(text) - text), out);
        }
        fputc('\n', out);
        text += *text == '\n';
    }
}

// ---- values ------------------------------------------------------------------

#define EMIT(emitter, kind, ...)                                          \
    (yaml_##kind##_event_initialize(&event __VA_OPT__(, ) __VA_ARGS__) && \
     yaml_emitter_emit(emitter, &event))

static bool fits_on_one_line(const json_t *list) {
    size_t bytes = 0;
    for (size_t i = 0; i < json_array_size(list); i++) {
        const json_t *item = json_array_get(list, i);
        if (json_is_object(item) || json_is_array(item)) {
            return false;
        }
        bytes += json_string_length(item) + strlen(", ");
    }
    return bytes <= ONE_LINE_BYTES_MAX;
}

static bool emit_scalar(yaml_emitter_t *out, const char *text, yaml_scalar_style_t style) {
    yaml_event_t event;
    return text != nullptr &&
           EMIT(out, scalar, nullptr, nullptr, (const yaml_char_t *)text, -1, 1, 1, style);
}

static bool emit_text(yaml_emitter_t *out, const char *text, bool in_block) {
    yaml_scalar_style_t style = choose_style(text, in_block);
    g_autofree char *protected = protect_text(text, style == YAML_LITERAL_SCALAR_STYLE);
    return emit_scalar(out, protected, style);
}

static bool emit_value(yaml_emitter_t *out, json_t *value, bool in_block);

static bool emit_list(yaml_emitter_t *out, json_t *list) {
    yaml_event_t event;
    bool is_block = !fits_on_one_line(list);
    bool ok = EMIT(out, sequence_start, nullptr, nullptr, 1,
                   is_block ? YAML_BLOCK_SEQUENCE_STYLE : YAML_FLOW_SEQUENCE_STYLE);
    for (size_t i = 0; ok && i < json_array_size(list); i++) {
        ok = emit_value(out, json_array_get(list, i), is_block);
    }
    return ok && EMIT(out, sequence_end);
}

static bool emit_object(yaml_emitter_t *out, json_t *object) {
    yaml_event_t event;
    const char *key;
    json_t *value;
    bool ok = EMIT(out, mapping_start, nullptr, nullptr, 1, YAML_BLOCK_MAPPING_STYLE);
    json_object_foreach(object, key, value) {
        ok = ok && emit_text(out, key, false);
        if (fits_on_one_line(value)) {
            ok = ok && emit_value(out, value, true);
            continue;
        }
        ok = ok && EMIT(out, mapping_start, nullptr, nullptr, 1, YAML_BLOCK_MAPPING_STYLE) &&
             emit_scalar(out, LIST_KEY, YAML_PLAIN_SCALAR_STYLE) && emit_list(out, value) &&
             EMIT(out, mapping_end);
    }
    return ok && EMIT(out, mapping_end);
}

static bool emit_value(yaml_emitter_t *out, json_t *value, bool in_block) {
    if (json_is_string(value)) {
        return emit_text(out, json_string_value(value), in_block);
    }
    if (json_is_array(value)) {
        return emit_list(out, value);
    }
    if (json_is_object(value)) {
        return emit_object(out, value);
    }
    g_autofree char *text = json_dumps(value, JSON_ENCODE_ANY);
    return emit_scalar(out, text, YAML_PLAIN_SCALAR_STYLE);
}

static int append_output(void *buf, unsigned char *data, size_t len) {
    return nl_buf_append(buf, data, len) == NL_OK;
}

char *nl_yaml_write(json_t *object) {
    yaml_emitter_t out;
    yaml_event_t event;
    struct nl_buf buf = {};
    if (json_object_size(object) == 0) {
        return strdup("");
    }
    if (!yaml_emitter_initialize(&out)) {
        return nullptr;
    }
    yaml_emitter_set_output(&out, append_output, &buf);
    yaml_emitter_set_width(&out, -1);
    bool ok = EMIT(&out, stream_start, YAML_UTF8_ENCODING) &&
              EMIT(&out, document_start, nullptr, nullptr, nullptr, 1) &&
              emit_object(&out, object) && EMIT(&out, document_end, 1);
    yaml_emitter_delete(&out);
    g_autofree char *text = nl_buf_take_text(&buf, ok ? NL_OK : NL_ENOMEM);
    if (text == nullptr) {
        return nullptr;
    }
    g_auto(GStrv) parts = g_strsplit(text, LIST_KEY ":", -1);
    for (char **part = parts; part[1] != nullptr; part++) {
        g_strchomp(*part);
    }
    g_autofree char *joined = g_strjoinv("", parts);
    return g_uri_unescape_string(joined, nullptr);
}
