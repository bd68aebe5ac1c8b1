// This file builds its own tree from libyaml's events instead of using libyaml's loader. That
// loader has no depth limit and allows recursive aliases. It also hides the tag "!", so a command
// that starts with "!" would silently lose its start.
#include "tools/config/yaml_read.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <yaml.h>

#include "common/base/buf.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/value.h"
#include "tools/core/args.h"

// A few YAML aliases can expand to many nodes, so these limits apply after expansion.
enum { DEPTH_MAX = 32, NODES_MAX = 1000000, TEXT_BYTES_MAX = 64 << 20, NAMES_MAX = 64 };

enum type { SCALAR, LIST, MAPPING };

// A node of the YAML tree. The children of a mapping alternate between keys and values. An alias is
// a copy of its anchor's completed node, so the tree has no cycles.
struct node {
    enum type type;
    size_t line;
    size_t child, next;  // indexes of the first child and next sibling; 0: none
    size_t text;         // offset in reader.texts
    bool plain;          // not quoted and without a tag
};

struct reader {
    const char *input;
    yaml_parser_t parser;
    struct nl_buf nodes, texts;
    json_t *anchors;  // name -> index
    size_t visits, text_bytes;
    struct nl_yaml_error *error;
};

int nl_yaml_fail(struct nl_yaml_error *error, size_t line, const char *fmt, ...) {
    va_list args;
    va_start(args, fmt);
    nl_text_vformat(error->text, sizeof error->text, fmt, args);
    va_end(args);
    nl_text_utf8_mend(error->text);
    error->line = line;
    return NL_EINVAL;
}

static struct node *node_at(const struct reader *r, size_t index) {
    return index != 0 ? (struct node *)(void *)r->nodes.data + index - 1 : NULL;
}

static const char *get_scalar_text(const struct reader *r, const struct node *node) {
    return node->type == SCALAR ? (const char *)r->texts.data + node->text : "";
}

// ---- events to nodes ---------------------------------------------------------

#define QUOTE_HINT "put quotes around a value that starts with one of @ * & ! % ` or contains ': '"

static int report_syntax_error(const struct reader *r) {
    const yaml_parser_t *p = &r->parser;
    const char *problem = p->problem != NULL ? p->problem : "syntax error";
    if (p->error == YAML_MEMORY_ERROR) {
        return NL_ENOMEM;
    }
    if (p->error == YAML_READER_ERROR) {
        size_t line = 1;
        for (size_t i = 0; i < p->problem_offset && r->input[i] != '\0'; i++) {
            line += r->input[i] == '\n';
        }
        return nl_yaml_fail(r->error, line, "invalid YAML: %s; save the file as UTF-8 text",
                            problem);
    }
    // The parser detects an unclosed quote or bracket on a later line, so also report where it
    // starts.
    char start[64] = "";
    if (p->context != NULL && p->context_mark.line != p->problem_mark.line) {
        snprintf(start, sizeof start, " (in the part that starts on line %zu)",
                 p->context_mark.line + 1);
    }
    return nl_yaml_fail(r->error, p->problem_mark.line + 1, "invalid YAML: %s%s; %s", problem,
                        start,
                        p->error == YAML_SCANNER_ERROR ? "indent with spaces, and " QUOTE_HINT
                                                       : "check the indentation and the brackets");
}

static int next_event(struct reader *r, yaml_event_t *ret) {
    return yaml_parser_parse(&r->parser, ret) != 0 ? NL_OK : report_syntax_error(r);
}

static int add_node(struct reader *r, struct node node, size_t *ret) {
    *ret = r->nodes.len / sizeof node + 1;
    if (*ret > NODES_MAX) {
        return nl_yaml_fail(r->error, node.line,
                            "the document has too many values (at most %d); split it", NODES_MAX);
    }
    return nl_buf_append(&r->nodes, &node, sizeof node);
}

static int add_alias(struct reader *r, const yaml_event_t *event, size_t *ret) {
    const char *name = (const char *)event->data.alias.anchor;
    const json_t *anchor = json_object_get(r->anchors, name);
    if (anchor == NULL) {
        return nl_yaml_fail(r->error, event->start_mark.line + 1,
                            "*%.64s refers to no earlier anchor of this document; %s", name,
                            QUOTE_HINT);
    }
    struct node copy = *node_at(r, (size_t)json_integer_value(anchor));
    copy.next = 0;
    return add_node(r, copy, ret);
}

static int add_scalar(struct reader *r, const yaml_event_t *event, size_t *ret) {
    const char *text = (const char *)event->data.scalar.value;
    const struct node node = {.type = SCALAR,
                              .line = event->start_mark.line + 1,
                              .text = r->texts.len,
                              .plain = event->data.scalar.style == YAML_PLAIN_SCALAR_STYLE &&
                                       event->data.scalar.tag == NULL};
    if (!nl_text_utf8_ok(text, event->data.scalar.length)) {
        return nl_yaml_fail(r->error, node.line, "a value cannot contain a NUL character");
    }
    int rv = nl_buf_append(&r->texts, text, event->data.scalar.length + 1);
    return rv == NL_OK ? add_node(r, node, ret) : rv;
}

static int add_value(struct reader *r, const yaml_event_t *event, unsigned depth, size_t *ret);

static int add_children(struct reader *r, size_t parent, unsigned depth) {
    size_t last = 0;
    for (;;) {
        yaml_event_t event;
        size_t child = 0;
        int rv = next_event(r, &event);
        if (rv != NL_OK) {
            return rv;
        }
        bool end = event.type == YAML_SEQUENCE_END_EVENT || event.type == YAML_MAPPING_END_EVENT;
        rv = end ? NL_OK : add_value(r, &event, depth + 1, &child);
        yaml_event_delete(&event);
        if (end || rv != NL_OK) {
            return rv;
        }
        *(last != 0 ? &node_at(r, last)->next : &node_at(r, parent)->child) = child;
        last = child;
    }
}

static int add_value(struct reader *r, const yaml_event_t *event, unsigned depth, size_t *ret) {
    size_t line = event->start_mark.line + 1;
    bool scalar = event->type == YAML_SCALAR_EVENT, list = event->type == YAML_SEQUENCE_START_EVENT;
    if (event->type == YAML_ALIAS_EVENT) {
        return add_alias(r, event, ret);
    }
    const char *tag = (const char *)(scalar ? event->data.scalar.tag
                                     : list ? event->data.sequence_start.tag
                                            : event->data.mapping_start.tag);
    const char *anchor = (const char *)(scalar ? event->data.scalar.anchor
                                        : list ? event->data.sequence_start.anchor
                                               : event->data.mapping_start.anchor);
    if (tag != NULL && !(scalar && strcmp(tag, YAML_STR_TAG) == 0)) {
        return nl_yaml_fail(r->error, line, "the tag '%.64s' is not supported; %s", tag,
                            QUOTE_HINT);
    }
    if (depth > DEPTH_MAX) {
        return nl_yaml_fail(r->error, line, "values are nested more than %d levels deep",
                            DEPTH_MAX);
    }
    int rv = scalar ? add_scalar(r, event, ret)
                    : add_node(r, (struct node){.type = list ? LIST : MAPPING, .line = line}, ret);
    rv = rv == NL_OK && !scalar ? add_children(r, *ret, depth) : rv;
    if (rv == NL_OK && anchor != NULL &&
        json_object_set_new(r->anchors, anchor, json_integer((json_int_t)*ret)) != 0) {
        rv = NL_ENOMEM;
    }
    return rv;
}

// ---- mappings ----------------------------------------------------------------

static int check_expansion_limits(struct reader *r, const struct node *node) {
    r->text_bytes += strlen(get_scalar_text(r, node));
    if (++r->visits > NODES_MAX || r->text_bytes > TEXT_BYTES_MAX) {
        return nl_yaml_fail(r->error, node->line,
                            "the file is too large once its aliases are expanded (at most %d "
                            "values and %d MiB); split it",
                            NODES_MAX, TEXT_BYTES_MAX >> 20);
    }
    return NL_OK;
}

static bool is_merge_key(const struct reader *r, const struct node *key) {
    return key->plain && strcmp(get_scalar_text(r, key), "<<") == 0;
}

static int list_keys(struct reader *r, const struct node *mapping, unsigned depth, json_t *keys);

// Implements the YAML merge key "<<". `source` is a mapping, or a list of mappings in which earlier
// ones take precedence.
static int merge_keys(struct reader *r, const struct node *source, unsigned depth, json_t *keys) {
    const struct node *item = source->type == LIST ? node_at(r, source->child) : source;
    int rv = NL_OK;
    while (rv == NL_OK && item != NULL) {
        if (item->type != MAPPING || depth > DEPTH_MAX) {
            return nl_yaml_fail(
                r->error, item->line,
                "'<<' needs a mapping or a list of mappings, at most %d levels deep", DEPTH_MAX);
        }
        json_t *merged = json_object();
        rv = merged != NULL ? list_keys(r, item, depth + 1, merged) : NL_ENOMEM;
        rv = rv == NL_OK && json_object_update_missing(keys, merged) != 0 ? NL_ENOMEM : rv;
        json_decref(merged);
        item = source->type == LIST ? node_at(r, item->next) : NULL;
    }
    return rv;
}

// Fills the empty object `keys` with the index of each key's node.
static int list_keys(struct reader *r, const struct node *mapping, unsigned depth, json_t *keys) {
    const struct node *merge = NULL;
    int rv = check_expansion_limits(r, mapping);
    for (size_t at = mapping->child; rv == NL_OK && at != 0;
         at = node_at(r, node_at(r, at)->next)->next) {
        const struct node *key = node_at(r, at);
        const json_t *twin = json_object_get(keys, get_scalar_text(r, key));
        const struct node *first = is_merge_key(r, key) ? merge
                                   : twin != NULL ? node_at(r, (size_t)json_integer_value(twin))
                                                  : NULL;
        if (key->type != SCALAR) {
            return nl_yaml_fail(r->error, key->line, "a key must be text; put quotes around it");
        }
        if (first != NULL) {
            return nl_yaml_fail(r->error, key->line, "'%.64s' is already set on line %zu",
                                get_scalar_text(r, key), first->line);
        }
        rv = check_expansion_limits(r, key);
        if (is_merge_key(r, key)) {
            merge = key;
        } else if (json_object_set_new(keys, get_scalar_text(r, key),
                                       json_integer((json_int_t)at)) != 0) {
            rv = NL_ENOMEM;
        }
    }
    return rv == NL_OK && merge != NULL ? merge_keys(r, node_at(r, merge->next), depth, keys) : rv;
}

static bool is_read_only(const json_t *schema) {
    return json_is_true(json_object_get(schema, "readOnly"));
}

static int report_unknown_key(const struct reader *r, const struct node *key, json_t *properties) {
    const char *names[NAMES_MAX + 1] = {0}, *name, *text = get_scalar_text(r, key);
    char all[400] = "", with_unit[80];
    size_t n = 0;
    json_t *schema;
    json_object_foreach(properties, name, schema) {
        if (!is_read_only(schema) && n < NAMES_MAX) {
            size_t len = strlen(all);
            snprintf(all + len, sizeof all - len, "%s%s", n > 0 ? ", " : "", name);
            names[n++] = name;
        }
    }
    nl_text_format(with_unit, sizeof with_unit, "%.64s_ms", text);
    const char *meant =
        json_object_get(properties, with_unit) != NULL ? with_unit : nl_args_nearest(text, names);
    return meant != NULL ? nl_yaml_fail(r->error, key->line,
                                        "unknown field '%.64s'; did you mean '%s'?", text, meant)
                         : nl_yaml_fail(r->error, key->line,
                                        "unknown field '%.64s'; valid fields are %s", text, all);
}

// ---- nodes to JSON -----------------------------------------------------------

static bool schema_allows_type(const json_t *schema, const char *type) {
    const json_t *types = json_object_get(schema, "type");
    for (size_t i = 0; i < json_array_size(types); i++) {
        if (strcmp(json_string_value(json_array_get(types, i)), type) == 0) {
            return true;
        }
    }
    return json_is_string(types) && strcmp(json_string_value(types), type) == 0;
}

static bool is_null(const struct reader *r, const struct node *node) {
    const char *text = get_scalar_text(r, node);
    return node->plain && (text[0] == '\0' || strcmp(text, "~") == 0 || strcmp(text, "null") == 0 ||
                           strcmp(text, "Null") == 0 || strcmp(text, "NULL") == 0);
}

static int convert_string(const struct reader *r, const struct node *node, const char *name,
                          const json_t *schema, json_t **ret) {
    const json_t *choices = json_object_get(schema, "enum");
    const char *text = get_scalar_text(r, node);
    char all[256] = "";
    bool known = choices == NULL;
    for (size_t i = 0; i < json_array_size(choices); i++) {
        const char *choice = json_string_value(json_array_get(choices, i));
        size_t len = strlen(all);
        snprintf(all + len, sizeof all - len, "%s%s", i > 0 ? ", " : "", choice);
        known = known || strcmp(choice, text) == 0;
    }
    if (!known) {
        return nl_yaml_fail(r->error, node->line, "%s: unknown value '%.64s'; valid values are %s",
                            name, text, all);
    }
    *ret = json_string(text);
    return NL_OK;
}

// Parses a number. A field in milliseconds or bytes also accepts a unit. Leading zeros are
// rejected, because YAML 1.1 reads 010 as eight and YAML 1.2 as ten.
static int convert_number(const struct reader *r, const struct node *node, const char *name,
                          json_t **ret) {
    const char *text = get_scalar_text(r, node);
    size_t len = strlen(text);
    bool is_time = strcmp(name, "at_ms") == 0 || nl_text_ends_with(name, "_by_ms");
    bool is_duration = !is_time && nl_text_ends_with(name, "_ms"),
         is_size = nl_text_ends_with(name, "_bytes");
    bool has_unit = len > 0 && text[len - 1] > '9', local = false;
    uint64_t value = 0;
    int rv = text[strspn(text, "0123456789")] == '\0'
                 ? (text[0] == '0' && len > 1 ? NL_EINVAL : nl_parse_u64(text, &value))
             : is_time                 ? nl_parse_time(text, &value, &local)
             : is_duration && has_unit ? nl_parse_duration_ms(text, &value)
             : is_size && has_unit     ? nl_parse_size(text, &value)
                                       : NL_EINVAL;
    if (rv != NL_OK || local || value > INT64_MAX) {
        return nl_yaml_fail(r->error, node->line,
                            "%s: '%.64s' is not a whole number without leading zeros%s", name, text,
                            is_time       ? ", or a time with a zone such as 2026-11-24T06:00:00Z"
                            : is_duration ? ", or a duration such as 10m"
                            : is_size     ? ", or a size such as 512M"
                                          : "");
    }
    *ret = json_integer((json_int_t)value);
    return NL_OK;
}

static int convert_scalar(const struct reader *r, const struct node *node, const char *name,
                          const json_t *schema, json_t **ret) {
    const char *text = get_scalar_text(r, node);
    if (schema_allows_type(schema, "string")) {
        return convert_string(r, node, name, schema, ret);
    }
    if (schema_allows_type(schema, "integer")) {
        return convert_number(r, node, name, ret);
    }
    if (strcasecmp(text, "true") != 0 && strcasecmp(text, "false") != 0) {
        return nl_yaml_fail(r->error, node->line, "%s: '%.64s' is neither true nor false", name,
                            text);
    }
    *ret = json_boolean(strcasecmp(text, "true") == 0);
    return NL_OK;
}

// Checks that the node has the shape that the schema expects. An empty value is refused, because it
// would mean "all agents" in one field and "remove everything" in another.
static int check_shape(struct reader *r, const struct node *node, const char *name,
                       const json_t *schema) {
    enum type wanted = schema_allows_type(schema, "object")  ? MAPPING
                       : schema_allows_type(schema, "array") ? LIST
                                                             : SCALAR;
    if (is_null(r, node)) {
        return nl_yaml_fail(r->error, node->line, "%s has no value; remove it, or write %s", name,
                            wanted == MAPPING ? "{} for an empty mapping"
                            : wanted == LIST  ? "[] for an empty list"
                                              : "a value (in quotes if it is empty, ~ or null)");
    }
    if (node->type != wanted) {
        return nl_yaml_fail(r->error, node->line, "%s: expected %s", name,
                            wanted == MAPPING ? "a mapping, such as {KEY: VALUE}"
                            : wanted == LIST  ? "a list, such as [a, b]"
                                             : "a single value; put quotes around text that starts "
                                               "with [ or {, or contains ': '");
    }
    return check_expansion_limits(r, node);
}

static int convert_node(struct reader *r, const struct node *node, const char *name, json_t *schema,
                        json_t **ret);

// Converts a YAML mapping into `object`. Records each key's line number in `lines`, unless that is
// NULL.
static int fill_object(struct reader *r, const struct node *node, json_t *schema, json_t *object,
                       json_t *lines) {
    json_t *properties = json_object_get(schema, "properties"), *keys = json_object(), *index;
    const char *name;
    int rv = keys != NULL && object != NULL ? list_keys(r, node, 0, keys) : NL_ENOMEM;
    json_object_foreach(keys, name, index) {
        const struct node *key = node_at(r, (size_t)json_integer_value(index));
        json_t *value = NULL, *of_value = properties != NULL
                                              ? json_object_get(properties, name)
                                              : json_object_get(schema, "additionalProperties");
        if (rv != NL_OK || is_read_only(of_value)) {
            continue;
        }
        rv = of_value != NULL ? convert_node(r, node_at(r, key->next), name, of_value, &value)
                              : report_unknown_key(r, key, properties);
        rv = rv == NL_OK && json_object_set(object, name, value) != 0 ? NL_ENOMEM : rv;
        json_decref(value);
        json_object_set_new(lines, name, json_integer((json_int_t)key->line));
    }
    json_decref(keys);
    return rv;
}

// Converts a YAML node to JSON. The caller owns *ret, even after an error. The recursion cannot go
// deeper than the schema is nested.
static int convert_node(struct reader *r, const struct node *node, const char *name, json_t *schema,
                        json_t **ret) {
    if (is_null(r, node) && get_scalar_text(r, node)[0] != '\0' &&
        schema_allows_type(schema, "null")) {
        *ret = json_null();
        return NL_OK;
    }
    int rv = check_shape(r, node, name, schema);
    if (rv != NL_OK || node->type == SCALAR) {
        return rv == NL_OK ? convert_scalar(r, node, name, schema, ret) : rv;
    }
    if (node->type == MAPPING) {
        *ret = json_object();
        return fill_object(r, node, schema, *ret, NULL);
    }
    *ret = json_array();
    for (node = node_at(r, node->child); rv == NL_OK && node != NULL;
         node = node_at(r, node->next)) {
        json_t *item = NULL;
        rv = convert_node(r, node, name, json_object_get(schema, "items"), &item);
        rv = rv == NL_OK && json_array_append(*ret, item) != 0 ? NL_ENOMEM : rv;
        json_decref(item);
    }
    return rv;
}

// ---- documents ---------------------------------------------------------------

static int read_list(struct reader *r, const struct nl_yaml_handler *handler, const char *name,
                     const struct node *list, json_t *schema) {
    json_t *of_item = json_object_get(schema, "items");
    int rv = check_shape(r, list, name, schema);
    rv = rv == NL_OK && handler->list != NULL ? handler->list(handler->user, name) : rv;
    for (const struct node *item = node_at(r, list->child); rv == NL_OK && item != NULL;
         item = node_at(r, item->next)) {
        json_t *object = json_object(), *lines = json_pack("{s:I}", "", (json_int_t)item->line);
        rv = lines != NULL ? check_shape(r, item, name, of_item) : NL_ENOMEM;
        rv = rv == NL_OK ? fill_object(r, item, of_item, object, lines) : rv;
        rv = rv == NL_OK ? handler->object(handler->user, object, lines, r->error) : rv;
        json_decref(object);
        json_decref(lines);
    }
    return rv;
}

static int read_root(struct reader *r, const struct nl_yaml_handler *handler,
                     const struct node *root) {
    json_t *properties = json_object_get(handler->schema, "properties"), *index;
    const char *name;
    if (is_null(r, root)) {
        return NL_OK;
    }
    if (root->type != MAPPING) {
        return nl_yaml_fail(r->error, root->line,
                            "expected a mapping of lists, such as users: [...]");
    }
    json_t *keys = json_object();
    int rv = keys != NULL ? list_keys(r, root, 0, keys) : NL_ENOMEM;
    json_object_foreach(keys, name, index) {
        const struct node *key = node_at(r, (size_t)json_integer_value(index));
        json_t *schema = json_object_get(properties, name);
        if (rv == NL_OK && strncmp(name, "x-", 2) != 0 && !is_read_only(schema)) {
            rv = schema != NULL ? read_list(r, handler, name, node_at(r, key->next), schema)
                                : report_unknown_key(r, key, properties);
        }
    }
    json_decref(keys);
    return rv;
}

int nl_yaml_read(const char *text, const struct nl_yaml_handler *handler,
                 struct nl_yaml_error *error) {
    struct reader r = {.input = text, .anchors = json_object(), .error = error};
    if (r.anchors == NULL || yaml_parser_initialize(&r.parser) == 0) {
        json_decref(r.anchors);
        return NL_ENOMEM;
    }
    yaml_parser_set_encoding(&r.parser, YAML_UTF8_ENCODING);
    yaml_parser_set_input_string(&r.parser, (const unsigned char *)text, strlen(text));
    yaml_event_t event;
    int rv = NL_OK;
    for (bool more = true; more && (rv = next_event(&r, &event)) == NL_OK;) {
        size_t root = 0;
        if (event.type == YAML_SCALAR_EVENT || event.type == YAML_ALIAS_EVENT ||
            event.type == YAML_SEQUENCE_START_EVENT || event.type == YAML_MAPPING_START_EVENT) {
            rv = add_value(&r, &event, 0, &root);
            rv = rv == NL_OK ? read_root(&r, handler, node_at(&r, root)) : rv;
            json_object_clear(r.anchors);
            nl_buf_clear(&r.nodes);
            nl_buf_clear(&r.texts);
        }
        more = rv == NL_OK && event.type != YAML_STREAM_END_EVENT;
        yaml_event_delete(&event);
    }
    yaml_parser_delete(&r.parser);
    json_decref(r.anchors);
    nl_buf_close(&r.nodes);
    nl_buf_close(&r.texts);
    return rv;
}
