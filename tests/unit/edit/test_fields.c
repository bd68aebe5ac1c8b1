// Every field of every definition is changed, emptied and omitted through flags, YAML and HTTP.
//
// Each edit must be either reported as a change or refused, and must change no other field.
// Removing a restriction must require an explicit confirmation. The table in fields.c must list
// every field of the node's schemas. An argument selects tests by name, such as 'jobs check.*'.

#include <setjmp.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "common/base/buf.h"
#include "common/base/err.h"
#include "common/json/definition.h"
#include "tests/unit/edit/fields.h"
#include "tests/unit/edit/node.h"
#include "tests/unit/edit/object.h"

enum { CASES_MAX = 512, PATH_SIZE = 128 };

struct field_case {
    char name[2 * PATH_SIZE], path[PATH_SIZE];
    const struct section *section;
    const struct field *field;
    const char *confirmation;  // NULL if the field needs none in this kind of object
    struct object x;
};

static struct field_case cases[CASES_MAX];
static size_t n_cases;

// ---- values from the table ---------------------------------------------------

static json_t *parse(const struct field_case *c, const char *text) {
    struct nl_buf json = {0};
    for (; *text != '\0'; text++) {
        if (*text == '@') {
            assert_int_equal(nl_buf_printf(&json, "%s", c->section->prefix), NL_OK);
        } else {
            assert_int_equal(nl_buf_append(&json, *text == '\'' ? "\"" : text, 1), NL_OK);
        }
    }
    json_t *value = json_loadb((const char *)json.data, json.len, JSON_DECODE_ANY, NULL);
    assert_non_null(value);
    nl_buf_close(&json);
    return value;
}

// `text` may be NULL.
static void merge(const struct field_case *c, json_t *fields, const char *text) {
    if (text != NULL) {
        assert_int_equal(json_object_update_new(fields, parse(c, text)), 0);
    }
}

static json_t *start_fields(const struct field_case *c) {
    json_t *fields = parse(c, c->x.kind->base);
    merge(c, fields, c->section->needs);
    merge(c, fields, c->field->needs);
    if (c->field->old_value != NULL) {
        json_object_set_new(fields, c->path, parse(c, c->field->old_value));
    }
    return fields;
}

static json_t *empty_value_like(const json_t *value) {
    switch (json_typeof(value)) {
        case JSON_OBJECT:
            return json_object();
        case JSON_ARRAY:
            return json_array();
        case JSON_STRING:
            return json_string("");
        case JSON_INTEGER:
            return json_integer(0);
        default:
            return json_false();
    }
}

// ---- edits of one field ------------------------------------------------------

static bool is_refused(const struct field_case *c) {
    return c->x.refusal != NULL;
}

static bool is_reported(const struct field_case *c) {
    return json_object_get(c->x.reported, c->path) != NULL;
}

static bool is_unchanged(const struct field_case *c) {
    return !is_refused(c) && json_object_size(c->x.reported) == 0;
}

static bool is_new_value_false(const struct field_case *c) {
    return strcmp(c->field->new_value, "false") == 0;
}

// Sets the field to `value`, which it frees, along with the fields in `others`, which may be NULL.
// Only this field may change, unless `others` omits another one.
static void edit(struct field_case *c, enum front_end front_end, json_t *value,
                 const char *others) {
    json_t *changes = json_pack("{s:o}", c->path, value), *unused;
    const char *path;
    merge(c, changes, others);
    object_edit(&c->x, front_end, changes);
    json_object_foreach(c->x.reported, path, unused) {
        object_expect(&c->x,
                      strcmp(path, c->path) == 0 || json_is_null(json_object_get(changes, path)));
    }
    json_decref(changes);
}

static void check_changed(struct field_case *c, enum front_end front_end) {
    json_t *value = parse(c, c->field->new_value);
    edit(c, front_end, json_incref(value), c->field->new_needs);
    const json_t *stored = json_object_get(c->x.stored, c->path);
    object_expect(&c->x, is_reported(c));
    object_expect(&c->x, is_secret(c->path) ? stored == NULL : json_equal(stored, value));
    json_decref(value);
}

static void check_emptied(struct field_case *c, enum front_end front_end) {
    edit(c, front_end, empty_value_like(json_object_get(c->x.start, c->path)), NULL);
    if (c->confirmation != NULL || c->field->behavior == REQUIRED) {
        object_expect(&c->x, is_refused(c));
    } else if (is_new_value_false(c)) {
        object_expect(&c->x, is_reported(c));
    } else {
        object_expect(&c->x, is_refused(c) || json_object_get(c->x.stored, c->path) == NULL);
    }
}

static bool refusal_names_confirmation(const struct field_case *c) {
    json_t *confirmation = parse(c, c->confirmation);
    const char *name = json_object_iter_key(json_object_iter(confirmation));
    bool named = is_refused(c) && strstr(c->x.refusal, name) != NULL;
    json_decref(confirmation);
    return named;
}

static void check_omitted(struct field_case *c, enum front_end front_end) {
    edit(c, front_end, json_null(), NULL);
    if (c->confirmation != NULL) {
        object_expect(&c->x, refusal_names_confirmation(c));
        edit(c, front_end, json_null(), c->confirmation);
        object_expect(&c->x, is_reported(c));
    } else if (c->field->behavior == REQUIRED) {
        object_expect(&c->x, is_refused(c));
    } else if (c->field->behavior == KEPT) {
        // A definition may omit such a field, but --unset would have no effect.
        object_expect(&c->x, front_end == FLAGS ? is_refused(c) : is_unchanged(c));
    } else {
        object_expect(&c->x, is_reported(c));
    }
}

// Returns the path of another field that the object has, or the tested path if there is none.
static const char *other_path(const struct field_case *c) {
    const char *path;
    json_t *value;
    json_object_foreach(c->x.start, path, value) {
        if (strcmp(path, c->path) != 0 && !json_is_null(value) && !is_secret(path)) {
            return path;
        }
    }
    return c->path;
}

// `edit` reads the whole object and writes it back, so it could lose a field that no flag names.
static void check_kept_by_other_edit(struct field_case *c) {
    const char *path = other_path(c);
    json_t *changes = json_pack("{s:O}", path, json_object_get(c->x.start, path));
    object_edit(&c->x, FLAGS, changes);
    json_decref(changes);
    object_expect(&c->x, is_unchanged(c));
}

// Runs `add` or `set` without the field, which also omits the fields that it requires. A
// restriction needs no confirmation if it is removed together with what it restricts.
static void check_replaced(struct field_case *c) {
    json_t *no_changes = json_object();
    object_edit(&c->x, REPLACE, no_changes);
    json_decref(no_changes);
    bool has_needs = c->section->needs != NULL || c->field->needs != NULL;
    if (c->confirmation != NULL && !has_needs) {
        object_expect(&c->x, is_refused(c));
    } else {
        // A job target has no URL that it could keep when it becomes a webhook.
        object_expect(&c->x, !is_refused(c) || strstr(c->x.refusal, "needs a URL") != NULL);
    }
}

static void a_field_is_changed_emptied_and_omitted(void **state) {
    struct field_case *c = *state;
    check_kept_by_other_edit(c);
    for (enum front_end front_end = FLAGS; front_end <= HTTP; front_end++) {
        if (!is_new_value_false(c)) {  // false is the empty value
            check_changed(c, front_end);
        }
        check_emptied(c, front_end);
        check_omitted(c, front_end);
    }
    check_replaced(c);
}

static void a_field_is_not_stored(void **state) {
    struct field_case *c = *state;
    for (enum front_end front_end = FLAGS; front_end <= HTTP; front_end++) {
        edit(c, front_end, parse(c, c->field->new_value), NULL);
        object_expect(&c->x, c->field->behavior == REJECTED ? is_refused(c) : is_unchanged(c));
    }
}

// ---- completeness ------------------------------------------------------------

// Adds the paths of the schema's writable fields to `paths`.
static void add_schema_paths(json_t *paths, const json_t *schemas, const json_t *schema,
                             const char *prefix) {
    const char *key, *reference;
    json_t *properties = json_object_get(schema, "properties"), *inner;
    json_object_foreach(properties, key, inner) {
        char path[PATH_SIZE];
        while ((reference = json_string_value(json_object_get(inner, "$ref"))) != NULL) {
            inner = json_object_get(schemas, basename(reference));
        }
        assert_non_null(inner);
        if (json_is_true(json_object_get(inner, "readOnly"))) {
            continue;
        }
        if (json_object_get(inner, "properties") != NULL && !is_single_field(key)) {
            snprintf(path, sizeof path, "%s%s.", prefix, key);
            add_schema_paths(paths, schemas, inner, path);
        } else {
            snprintf(path, sizeof path, "%s%s", prefix, key);
            json_object_set_new(paths, path, json_true());
        }
    }
}

static void check_table_matches_schema(const struct kind *kind, const json_t *schemas) {
    json_t *paths = json_object();
    add_schema_paths(paths, schemas, json_object_get(schemas, kind->schema), "");
    json_object_del(paths, "name");
    for (size_t i = 0; i < n_cases; i++) {
        if (cases[i].x.kind == kind && json_object_del(paths, cases[i].path) != 0) {
            fail_msg("%s is not in the schema, or is listed twice in fields.c", cases[i].name);
        }
    }
    if (json_object_size(paths) > 0) {
        fail_msg("%s %s is missing from fields.c", kind->list,
                 json_object_iter_key(json_object_iter(paths)));
    }
    json_decref(paths);
}

static void every_field_is_in_the_table(void **state) {
    (void)state;
    int status;
    json_t *document = node_http("GET", "/v1/openapi.json", NULL, &status);
    const json_t *schemas = json_object_get(json_object_get(document, "components"), "schemas");
    size_t n_kinds = 0;
    assert_int_equal(status, 200);
    for (; KINDS[n_kinds].list != NULL; n_kinds++) {
        check_table_matches_schema(&KINDS[n_kinds], schemas);
    }
    assert_int_equal(n_kinds, NL_KINDS);
    json_decref(document);
}

// ---- fixtures ----------------------------------------------------------------

static int set_up_node(void **state) {
    (void)state;
    node_start();
    run_command("agent token create a1", NULL);
    run_command("agent token create a2", NULL);
    run_command("agent label a1 zone=1 rack=1", NULL);
    run_command("apply -f -", REFERENCED_OBJECTS);
    return 0;
}

static int tear_down_node(void **state) {
    (void)state;
    node_stop();
    return 0;
}

static int set_up_case(void **state) {
    struct field_case *c = *state;
    c->x.start = start_fields(c);
    return 0;
}

static int tear_down_case(void **state) {
    struct field_case *c = *state;
    assert_int_equal(object_delete(&c->x), 200);
    return 0;
}

static struct CMUnitTest add_case(const struct kind *kind, const struct section *section,
                                  const struct field *field) {
    assert_true(n_cases < CASES_MAX);
    struct field_case *c = &cases[n_cases++];
    *c = (struct field_case){.section = section, .field = field, .x.kind = kind};
    snprintf(c->path, sizeof c->path, "%s%s", section->prefix, field->path);
    snprintf(c->name, sizeof c->name, "%s %s%s", kind->list, section->prefix, field->path);
    if (kind->needs_confirmation) {
        c->confirmation = field->confirmation;
    }
    struct CMUnitTest test = {c->name, a_field_is_changed_emptied_and_omitted, set_up_case,
                              tear_down_case, c};
    if (field->behavior == REJECTED || field->behavior == NOT_STORED) {
        test.test_func = a_field_is_not_stored;
    }
    return test;
}

int main(int argc, char **argv) {
    static struct CMUnitTest tests[1 + CASES_MAX] = {cmocka_unit_test(every_field_is_in_the_table)};
    size_t n = 1;
    for (const struct kind *kind = KINDS; kind->list != NULL; kind++) {
        for (const struct section *section = kind->sections; section->fields != NULL; section++) {
            for (const struct field *field = section->fields; field->path != NULL; field++) {
                tests[n++] = add_case(kind, section, field);
            }
        }
    }
    if (argc > 1) {
        cmocka_set_test_filter(argv[1]);
    }
    return _cmocka_run_group_tests("fields", tests, n, set_up_node, tear_down_node);
}
