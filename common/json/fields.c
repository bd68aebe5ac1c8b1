#include "common/json/fields.h"

#include <stdint.h>
#include <string.h>

#include "common/base/text.h"
#include "common/term/escape.h"

enum { LABEL_COLUMNS = 11 };

static const void *get_part(const struct nl_field *field, const void *record) {
    return field->part != NULL ? field->part(record) : record;
}

static json_t *field_value_json(const struct nl_field *field, const void *record) {
    const char *at = (const char *)record + field->at;
    uint64_t u64 = 0;
    uint32_t u32 = 0;
    if (field->value != NULL) {
        return field->value(record);
    }
    switch (field->kind) {
        case NL_FIELD_TEXT: {
            const char *text = NULL;
            memcpy(&text, at, sizeof text);
            return json_string(text != NULL ? text : "");
        }
        case NL_FIELD_U64:
        case NL_FIELD_TIME:
        case NL_FIELD_DEADLINE:
            memcpy(&u64, at, sizeof u64);
            return json_integer((json_int_t)u64);
        case NL_FIELD_U32:
            memcpy(&u32, at, sizeof u32);
            return json_integer(u32);
        case NL_FIELD_BOOL:
            memcpy(&u32, at, sizeof u32);  // protobuf-c stores a bool as an int
            return json_boolean(u32 != 0);
    }
    return NULL;
}

json_t *nl_fields_json(const struct nl_field *fields, const void *record) {
    json_t *object = json_object();
    for (const struct nl_field *f = fields; f->name != NULL || f->label != NULL; f++) {
        const void *part = get_part(f, record);
        json_t *value = f->name != NULL && part != NULL ? field_value_json(f, part) : NULL;
        if (value != NULL) {
            json_object_set_new(object, f->name, value);
        }
    }
    return object;
}

static json_t *field_schema_json(const struct nl_field *field) {
    static const char *const KINDS[] = {
        [NL_FIELD_TEXT] = NL_SCHEMA_TEXT,  [NL_FIELD_U64] = NL_SCHEMA_COUNT,
        [NL_FIELD_U32] = NL_SCHEMA_COUNT,  [NL_FIELD_BOOL] = NL_SCHEMA_BOOL,
        [NL_FIELD_TIME] = NL_SCHEMA_COUNT, [NL_FIELD_DEADLINE] = NL_SCHEMA_COUNT,
    };
    return json_loads(field->schema != NULL ? field->schema : KINDS[field->kind], 0, NULL);
}

json_t *nl_fields_schema(const struct nl_field *fields) {
    json_t *properties = json_object(), *required = json_array();
    for (const struct nl_field *f = fields; f->name != NULL || f->label != NULL; f++) {
        if (f->name != NULL) {
            json_object_set_new(properties, f->name, field_schema_json(f));
            json_array_append_new(required, json_string(f->name));
        }
    }
    // The schema allows additional properties, because later versions may add fields.
    return json_pack("{s:s, s:o, s:o, s:b}", "type", "object", "properties", properties, "required",
                     required, "additionalProperties", 1);
}

void nl_field_print_line(FILE *out, const char *label, const char *text) {
    if (text != NULL && *text != '\0') {
        fprintf(out, "%-10s ", label);
        nl_print_escaped(out, text, LABEL_COLUMNS);
        fputc('\n', out);
    }
}

void nl_field_print_time(FILE *out, const char *label, uint64_t wall_ms) {
    char text[32];
    nl_text_time(text, wall_ms);
    nl_field_print_line(out, label, text);
}

static void print_value(FILE *out, const struct nl_field *f, const void *record) {
    json_t *value = field_value_json(f, record);
    json_int_t number = json_integer_value(value);
    if (f->kind == NL_FIELD_TIME || (f->kind == NL_FIELD_DEADLINE && number != 0)) {
        nl_field_print_time(out, f->label, (uint64_t)number);
    } else if (json_is_integer(value) && f->kind != NL_FIELD_DEADLINE) {
        fprintf(out, "%-10s %" JSON_INTEGER_FORMAT "\n", f->label, number);
    } else {
        nl_field_print_line(out, f->label,
                            json_is_true(value) ? f->if_true : json_string_value(value));
    }
    json_decref(value);
}

void nl_fields_print(const struct nl_field *fields, const void *record, FILE *out) {
    for (const struct nl_field *f = fields; f->name != NULL || f->label != NULL; f++) {
        const void *part = get_part(f, record);
        if (part != NULL && f->print != NULL) {
            f->print(out, f->label, part);
        } else if (part != NULL && f->label != NULL) {
            print_value(out, f, part);
        }
    }
}
