#include "common/json/message.h"

#include <ctype.h>
#include <nodelink/v1/task.pb-c.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/json/fields.h"
#include "common/json/view.h"
#include "common/proto/messages.h"

enum { ITEMS_MAX = 65536, NAME_MAX_LEN = 64, NAMES_MAX = 256 };

struct take {
    char *error_text;
    size_t error_size;
};

__attribute__((format(printf, 2, 3))) static int refuse(const struct take *t, const char *fmt,
                                                        ...) {
    va_list args;
    va_start(args, fmt);
    nl_text_vformat(t->error_text, t->error_size, fmt, args);
    va_end(args);
    return NL_EINVAL;
}

int nl_json_refuse(char *error_text, size_t error_size, const char *fmt, ...) {
    va_list args;
    va_start(args, fmt);
    nl_text_vformat(error_text, error_size, fmt, args);
    va_end(args);
    nl_text_utf8_mend(error_text);
    return NL_EINVAL;
}

static bool is_labels_field(const ProtobufCFieldDescriptor *field) {
    return field->type == PROTOBUF_C_TYPE_MESSAGE && field->label == PROTOBUF_C_LABEL_REPEATED &&
           field->descriptor == &nodelink__v1__label__descriptor;
}

// ---- enumerations ------------------------------------------------------------

static size_t enum_prefix_length(const ProtobufCEnumDescriptor *type) {
    const char *first = type->values[0].name;
    size_t len = strlen(first);
    for (unsigned i = 1; i < type->n_values; i++) {
        size_t same = 0;
        while (same < len && type->values[i].name[same] == first[same]) {
            same++;
        }
        len = same;
    }
    while (len > 0 && first[len - 1] != '_') {
        len--;
    }
    return len;
}

// Returns false for the "unspecified" value.
static bool get_enum_value_name(const ProtobufCEnumDescriptor *type, unsigned i,
                                char out[NAME_MAX_LEN]) {
    snprintf(out, NAME_MAX_LEN, "%s", type->values[i].name + enum_prefix_length(type));
    for (char *c = out; *c != '\0'; c++) {
        *c = (char)tolower((unsigned char)*c);
    }
    return strstr(out, "unspecified") == NULL;
}

static int parse_enum(const struct take *t, const ProtobufCEnumDescriptor *type, const char *name,
                      const json_t *value, int *ret) {
    char known[NAME_MAX_LEN], all[NAMES_MAX] = "";
    const char *text = json_string_value(value);
    for (unsigned i = 0; i < type->n_values; i++) {
        if (!get_enum_value_name(type, i, known)) {
            continue;
        }
        if (text != NULL && strcmp(text, known) == 0) {
            *ret = type->values[i].value;
            return NL_OK;
        }
        size_t len = strlen(all);
        snprintf(all + len, sizeof all - len, "%s%s", len > 0 ? ", " : "", known);
    }
    return refuse(t, "%s: %s", name, all);
}

// ---- single values -------------------------------------------------------------

static int parse_object(const struct take *t, ProtobufCMessage *message, const char *name,
                        json_t *value);

static int parse_string(const struct take *t, const char *name, const json_t *value, char **ret) {
    if (!json_is_string(value)) {
        return refuse(t, "%s: a string is needed", name);
    }
    char *copy = strdup(json_string_value(value));
    if (copy == NULL) {
        return NL_ENOMEM;
    }
    *ret = copy;
    return NL_OK;
}

static int parse_bytes(const struct take *t, const char *name, const json_t *value,
                       ProtobufCBinaryData *ret) {
    int rv = json_is_string(value)
                 ? nl_base64_decode(json_string_value(value), &ret->data, &ret->len)
                 : NL_EINVAL;
    return rv == NL_EINVAL ? refuse(t, "%s: a string of base64 is needed", name) : rv;
}

static int parse_number(const struct take *t, const ProtobufCFieldDescriptor *field,
                        const char *name, const json_t *value, void *at) {
    if (!json_is_integer(value) || json_integer_value(value) < 0) {
        return refuse(t, "%s: a whole number of 0 or more is needed", name);
    }
    uint64_t number = (uint64_t)json_integer_value(value);
    if (field->type == PROTOBUF_C_TYPE_UINT64) {
        *(uint64_t *)at = number;
    } else {  // saturate: the field's limit rejects such a value
        *(uint32_t *)at = number < UINT32_MAX ? (uint32_t)number : UINT32_MAX;
    }
    return NL_OK;
}

static int parse_message(const struct take *t, const ProtobufCFieldDescriptor *field,
                         const char *name, json_t *value, ProtobufCMessage **ret) {
    *ret = nl_message_new(field->descriptor);
    return *ret != NULL ? parse_object(t, *ret, name, value) : NL_ENOMEM;
}

static int parse_single_value(const struct take *t, const ProtobufCFieldDescriptor *field,
                              const char *name, json_t *value, void *at) {
    switch (field->type) {
        case PROTOBUF_C_TYPE_STRING:
            return parse_string(t, name, value, at);
        case PROTOBUF_C_TYPE_BYTES:
            return parse_bytes(t, name, value, at);
        case PROTOBUF_C_TYPE_UINT64:
        case PROTOBUF_C_TYPE_UINT32:
            return parse_number(t, field, name, value, at);
        case PROTOBUF_C_TYPE_BOOL:
            *(protobuf_c_boolean *)at = json_is_true(value);
            return json_is_boolean(value) ? NL_OK : refuse(t, "%s: true or false is needed", name);
        case PROTOBUF_C_TYPE_ENUM:
            return parse_enum(t, field->descriptor, name, value, at);
        case PROTOBUF_C_TYPE_MESSAGE:
            return parse_message(t, field, name, value, at);
        default:
            return refuse(t, "%s: can't be given as JSON", name);
    }
}

// ---- lists ---------------------------------------------------------------------

static size_t element_size(const ProtobufCFieldDescriptor *field) {
    return field->type == PROTOBUF_C_TYPE_ENUM ? sizeof(int) : sizeof(void *);
}

// Increments the count as each element is added, so that freeing the message cleans up after an
// error.
static int parse_array(const struct take *t, const ProtobufCFieldDescriptor *field,
                       const char *name, const json_t *value, void **ret, size_t *ret_n) {
    size_t n = json_array_size(value);
    bool single = field->type == PROTOBUF_C_TYPE_STRING || field->type == PROTOBUF_C_TYPE_ENUM;
    if (!json_is_array(value) || n > ITEMS_MAX || !single) {
        return refuse(t, "%s: an array of strings is needed", name);
    }
    if (n == 0) {
        return NL_OK;
    }
    char *items = calloc(n, element_size(field));
    *ret = items;
    int rv = items != NULL ? NL_OK : NL_ENOMEM;
    for (size_t i = 0; rv == NL_OK && i < n; i++) {
        rv = parse_single_value(t, field, name, json_array_get(value, i),
                                items + i * element_size(field));
        *ret_n += rv == NL_OK;
    }
    return rv;
}

static int parse_labels(const struct take *t, const char *name, json_t *value, void **ret,
                        size_t *ret_n) {
    const char *key;
    json_t *text;
    if (!json_is_object(value)) {
        return refuse(t, "%s: an object of strings is needed", name);
    }
    Nodelink__V1__Label **labels = calloc(json_object_size(value) + 1, sizeof *labels);
    *ret = labels;
    int rv = labels != NULL ? NL_OK : NL_ENOMEM;
    json_object_foreach(value, key, text) {
        Nodelink__V1__Label *label =
            rv == NL_OK ? (void *)nl_message_new(&nodelink__v1__label__descriptor) : NULL;
        if (label == NULL) {
            return rv == NL_OK ? NL_ENOMEM : rv;
        }
        labels[(*ret_n)++] = label;
        char *copy = strdup(key);
        if (copy == NULL) {
            return NL_ENOMEM;
        }
        label->key = copy;
        rv = json_is_string(text) ? parse_string(t, name, text, &label->value)
                                  : refuse(t, "%s: an object of strings is needed", name);
    }
    return rv;
}

// ---- fields --------------------------------------------------------------------

int nl_json_take(ProtobufCMessage *message, const ProtobufCFieldDescriptor *field, const char *name,
                 json_t *value, char *error_text, size_t error_size) {
    const struct take t = {error_text, error_size};
    char *base = (char *)message;
    void *at = base + field->offset;
    if (is_labels_field(field)) {
        return parse_labels(&t, name, value, at,
                            (size_t *)(void *)(base + field->quantifier_offset));
    }
    if (field->label == PROTOBUF_C_LABEL_REPEATED) {
        return parse_array(&t, field, name, value, at,
                           (size_t *)(void *)(base + field->quantifier_offset));
    }
    if ((field->flags & PROTOBUF_C_FIELD_FLAG_ONEOF) != 0) {
        uint32_t *which = (uint32_t *)(void *)(base + field->quantifier_offset);
        if (*which != 0) {
            return refuse(&t, "%s: cannot be combined with another field of the same group", name);
        }
        *which = field->id;
    }
    return parse_single_value(&t, field, name, value, at);
}

static int parse_object(const struct take *t, ProtobufCMessage *message, const char *name,
                        json_t *value) {
    const char *key;
    json_t *item;
    if (!json_is_object(value)) {
        return refuse(t, "%s: an object is needed", name);
    }
    json_object_foreach(value, key, item) {
        const ProtobufCFieldDescriptor *field = nl_message_member(message->descriptor, key);
        int rv = field != NULL
                     ? nl_json_take(message, field, field->name, item, t->error_text, t->error_size)
                     : refuse(t, "%s: unknown field '%.64s'", name, key);
        if (rv != NL_OK) {
            return rv;
        }
    }
    return NL_OK;
}

// ---- to JSON ---------------------------------------------------------------------

static json_t *enum_to_json(const ProtobufCEnumDescriptor *type, int value) {
    const ProtobufCEnumValue *known = protobuf_c_enum_descriptor_get_value(type, value);
    char name[NAME_MAX_LEN] = "unspecified";
    if (known != NULL) {
        get_enum_value_name(type, (unsigned)(known - type->values), name);
    }
    return json_string(name);
}

static json_t *message_to_json(const ProtobufCMessage *message) {
    json_t *object = json_object();
    for (unsigned i = 0; i < message->descriptor->n_fields; i++) {
        const ProtobufCFieldDescriptor *field = &message->descriptor->fields[i];
        const void *which = (const char *)message + field->quantifier_offset;
        if ((field->flags & PROTOBUF_C_FIELD_FLAG_ONEOF) == 0) {
            nl_json_put(object, field->name, message, field->name);
        } else if (*(const uint32_t *)which == field->id) {
            json_object_set_new(object, field->name, nl_json_value(message, field));
        }
    }
    return object;
}

static json_t *single_value_to_json(const ProtobufCFieldDescriptor *field, const void *at) {
    switch (field->type) {
        case PROTOBUF_C_TYPE_STRING:
            return json_string(nl_message_text(*(char *const *)at));
        case PROTOBUF_C_TYPE_UINT64:
            return json_integer(*(const uint64_t *)at < INT64_MAX ? *(const int64_t *)at
                                                                  : INT64_MAX);
        case PROTOBUF_C_TYPE_UINT32:
            return json_integer(*(const uint32_t *)at);
        case PROTOBUF_C_TYPE_BOOL:
            return json_boolean(*(const protobuf_c_boolean *)at);
        case PROTOBUF_C_TYPE_ENUM:
            return enum_to_json(field->descriptor, *(const int *)at);
        case PROTOBUF_C_TYPE_MESSAGE: {
            const ProtobufCMessage *inner = *(ProtobufCMessage *const *)at;
            return inner != NULL ? message_to_json(inner) : NULL;
        }
        default:
            return NULL;
    }
}

json_t *nl_json_value(const ProtobufCMessage *message, const ProtobufCFieldDescriptor *field) {
    const void *at = (const char *)message + field->offset;
    if (field->label != PROTOBUF_C_LABEL_REPEATED) {
        return single_value_to_json(field, at);
    }
    size_t n = *(const size_t *)(const void *)((const char *)message + field->quantifier_offset);
    const void *items = *(void *const *)at;
    if (is_labels_field(field)) {
        return nl_json_labels(items, n);
    }
    json_t *array = json_array();
    for (size_t i = 0; i < n; i++) {
        json_array_append_new(
            array, single_value_to_json(field, (const char *)items + i * element_size(field)));
    }
    return array;
}

void nl_json_put(json_t *object, const char *key, const ProtobufCMessage *message,
                 const char *member) {
    if (nl_message_has(message, member)) {
        const ProtobufCFieldDescriptor *field = nl_message_member(message->descriptor, member);
        json_object_set_new(object, key, nl_json_value(message, field));
    }
}

// ---- the schema ------------------------------------------------------------------

static json_t *enum_schema(const ProtobufCEnumDescriptor *type) {
    json_t *names = json_array();
    char name[NAME_MAX_LEN];
    for (unsigned i = 0; i < type->n_values; i++) {
        if (get_enum_value_name(type, i, name)) {
            json_array_append_new(names, json_string(name));
        }
    }
    return json_pack("{s:s, s:o}", "type", "string", "enum", names);
}

json_t *nl_json_object_schema(json_t *properties) {
    return json_pack("{s:s, s:o, s:b}", "type", "object", "properties", properties,
                     "additionalProperties", 0);
}

static json_t *object_schema(const ProtobufCMessageDescriptor *type) {
    json_t *properties = json_object();
    unsigned choices = 0;  // number of mutually exclusive fields
    for (unsigned i = 0; i < type->n_fields; i++) {
        json_object_set_new(properties, type->fields[i].name, nl_json_schema(&type->fields[i]));
        choices += (type->fields[i].flags & PROTOBUF_C_FIELD_FLAG_ONEOF) != 0;
    }
    json_t *schema = nl_json_object_schema(properties);
    if (choices > 0) {
        json_object_set_new(schema, "minProperties", json_integer(1));
        json_object_set_new(schema, "maxProperties", json_integer(type->n_fields - choices + 1));
    }
    return schema;
}

static json_t *single_value_schema(const ProtobufCFieldDescriptor *field) {
    switch (field->type) {
        case PROTOBUF_C_TYPE_UINT64:
        case PROTOBUF_C_TYPE_UINT32:
            return json_loads(NL_SCHEMA_COUNT, 0, NULL);
        case PROTOBUF_C_TYPE_BOOL:
            return json_loads(NL_SCHEMA_BOOL, 0, NULL);
        case PROTOBUF_C_TYPE_ENUM:
            return enum_schema(field->descriptor);
        case PROTOBUF_C_TYPE_MESSAGE:
            return object_schema(field->descriptor);
        case PROTOBUF_C_TYPE_BYTES:
            return json_pack("{s:s, s:s}", "type", "string", "contentEncoding", "base64");
        default:
            return json_loads(NL_SCHEMA_TEXT, 0, NULL);
    }
}

json_t *nl_json_schema(const ProtobufCFieldDescriptor *field) {
    if (is_labels_field(field)) {
        return json_loads(NL_SCHEMA_LABELS, 0, NULL);
    }
    if (field->label == PROTOBUF_C_LABEL_REPEATED) {
        return json_pack("{s:s, s:o}", "type", "array", "items", single_value_schema(field));
    }
    return single_value_schema(field);
}
