#include "tools/edit/fields.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "tools/config/yaml_read.h"
#include "tools/core/warnings.h"

enum { PATH_SIZE = 256, DEPTH_MAX = 6 };

struct path {
    char text[PATH_SIZE];
    const char *keys[DEPTH_MAX];  // point into `text`
    size_t n;
    json_t *schema;  // schema of the last key; borrowed
};

// Splits a field path into its keys. Returns false if this kind of object has no such field. The
// keys of a mapping such as `labels` may contain dots.
static bool resolve_field_path(const struct nl_fields *fields, const char *text, struct path *ret) {
    char *rest = ret->text;
    ret->n = 0;
    ret->schema = fields->schema;
    if ((size_t)snprintf(ret->text, sizeof ret->text, "%s", text) >= sizeof ret->text) {
        return false;
    }
    while (rest != NULL && ret->n < DEPTH_MAX && json_is_object(ret->schema)) {
        json_t *properties = json_object_get(ret->schema, "properties");
        const char *key = strsep(&rest, properties != NULL ? "." : "");
        ret->keys[ret->n++] = key;
        ret->schema = properties != NULL ? json_object_get(properties, key)
                                         : json_object_get(ret->schema, "additionalProperties");
    }
    return rest == NULL && json_is_object(ret->schema);
}

static int resolve_writable(const struct nl_fields *fields, const char *text, struct path *ret) {
    const char *kind = NL_KIND_INFO[fields->kind].name;
    if (!resolve_field_path(fields, text, ret)) {
        return nl_cli_usage(fields->cli,
                            "a %s has no field '%s'; the manual's page \"Object definitions\" "
                            "lists the fields",
                            kind, text);
    }
    if (json_is_true(json_object_get(ret->schema, "readOnly")) || strcmp(text, "name") == 0) {
        return nl_cli_usage(fields->cli, "the field %s of a %s cannot be changed", text, kind);
    }
    return NL_EXIT_OK;
}

// Returns the value at the first `n` keys of the path, or NULL.
static json_t *get_value_at_path(const struct nl_fields *fields, const struct path *path,
                                 size_t n) {
    json_t *value = fields->definition;
    for (size_t i = 0; i < n; i++) {
        value = json_object_get(value, path->keys[i]);
    }
    return value;
}

json_t *nl_field_get(const struct nl_fields *fields, const char *path) {
    struct path resolved;
    return resolve_field_path(fields, path, &resolved)
               ? get_value_at_path(fields, &resolved, resolved.n)
               : NULL;
}

// ---- changing ----------------------------------------------------------------

// Removes the fields that are alternatives to `key`, the last key of `path`. Fails if the same
// command line has set one of them.
static int remove_alternatives(const struct nl_fields *fields, json_t *object, const char *path,
                               const char *key) {
    static const char *const COMMANDS[] = {"cmd", "argv", "script", "job", NULL};
    static const char *const TIMES[] = {"cron", "every_ms", "at_ms", "when", NULL};
    static const char *const PAUSES[] = {"pause_ms", "ask", NULL};
    static const char *const *const GROUPS[] = {COMMANDS, TIMES, PAUSES};
    if (nl_text_is_listed(key, COMMANDS)) {
        // The command is being replaced, so remove `input`, which belongs to the previous command's
        // uploaded script.
        json_object_del(object, "input");
        if (json_object_get(object, "job") != NULL && strcmp(key, "job") != 0) {
            json_object_del(object, "parameters");
        }
    }
    if (strcmp(key, "owner") == 0) {
        json_object_del(object, "owner_removed");
    }
    for (size_t i = 0; i < sizeof GROUPS / sizeof *GROUPS; i++) {
        for (size_t k = 0; nl_text_is_listed(key, GROUPS[i]) && GROUPS[i][k] != NULL; k++) {
            char other[256];
            snprintf(other, sizeof other, "%.*s%s", (int)(strlen(path) - strlen(key)), path,
                     GROUPS[i][k]);
            if (strcmp(other, path) != 0 && json_object_get(fields->given, other) != NULL) {
                return nl_cli_usage(fields->cli, "give only one of the fields %s and %s", other,
                                    path);
            }
            json_object_del(object, GROUPS[i][k]);
        }
    }
    return NL_EXIT_OK;
}

static bool is_user_defined_key(const struct path *path) {
    const char *parent = path->n > 1 ? path->keys[path->n - 2] : "";
    return strstr(parent, "labels") != NULL || strcmp(parent, "parameters") == 0;
}

int nl_field_put(const struct nl_fields *fields, const char *path, json_t *value) {
    struct path resolved;
    json_t *object = fields->definition;
    int rc = value != NULL ? resolve_writable(fields, path, &resolved)
                           : nl_cli_usage(fields->cli, "%s: the value is not UTF-8", path);
    if (value == NULL || rc != NL_EXIT_OK) {
        json_decref(value);
        return rc;
    }
    for (size_t i = 0; i + 1 < resolved.n; i++) {
        if (json_object_get(object, resolved.keys[i]) == NULL) {
            json_object_set_new(object, resolved.keys[i], json_object());
        }
        object = json_object_get(object, resolved.keys[i]);
    }
    const char *key = resolved.keys[resolved.n - 1];
    if (!is_user_defined_key(&resolved) && !json_is_false(value) &&
        !json_equal(value, json_object_get(object, key))) {
        rc = remove_alternatives(fields, object, path, key);
    }
    if (rc != NL_EXIT_OK) {
        json_decref(value);
        return rc;
    }
    if (!json_is_false(value)) {
        json_object_set_new(fields->given, path, json_true());
    }
    return json_object_set_new(object, key, value) == 0
               ? NL_EXIT_OK
               : nl_cli_usage(fields->cli, "%s: the name is not UTF-8", path);
}

// A change of a target's kind deletes the URL or key that the new kind does not use.
static bool target_keeps(const struct nl_fields *fields, const char *path) {
    const char *kind = json_string_value(nl_field_get(fields, "kind"));
    return kind == nullptr || strcmp(kind, "webhook") == 0 ||
           (strcmp(kind, "slack") == 0 && strcmp(path, "url") == 0);
}

static int refuse_if_kept(const struct nl_fields *fields, const char *path, const json_t *schema) {
    char text[NL_MISTAKE_TEXT_SIZE], fix[NL_MISTAKE_TEXT_SIZE];
    bool is_owner = strcmp(path, "owner") == 0;
    if (fields->kind == NL_KIND_TARGET && json_is_true(json_object_get(schema, "writeOnly")) &&
        target_keeps(fields, path)) {
        nl_text_format(text, sizeof text, "--unset does not delete the stored %s", path);
        nl_text_format(fix, sizeof fix, "replace it with --%s-file, or change the kind", path);
    } else if (fields->kind == NL_KIND_SCHEDULE && (is_owner || strcmp(path, "paused") == 0)) {
        nl_text_format(text, sizeof text, "--unset does not change the field %s", path);
        nl_text_format(fix, sizeof fix, "use %s", is_owner ? "--owner USER" : "--set paused=false");
    } else {
        return NL_EXIT_OK;
    }
    return nl_warnings_report_one(fields->cli, NL_RULE_NO_EFFECT, NL_MISTAKE_HARMFUL, text, fix);
}

int nl_field_check_unset(const struct nl_fields *fields, const char *path) {
    struct path resolved;
    int rc = resolve_writable(fields, path, &resolved);
    return rc == NL_EXIT_OK && nl_field_get(fields, path) == nullptr
               ? refuse_if_kept(fields, path, resolved.schema)
               : rc;
}

int nl_field_unset(const struct nl_fields *fields, const char *path) {
    struct path resolved;
    int rc = resolve_writable(fields, path, &resolved);
    for (size_t n = rc == NL_EXIT_OK ? resolved.n : 0; n > 0; n--) {
        json_t *parent = get_value_at_path(fields, &resolved, n - 1);
        json_object_del(parent, resolved.keys[n - 1]);
        if (json_object_size(parent) > 0) {
            break;
        }
    }
    return rc;
}

// ---- values ------------------------------------------------------------------

static int on_object(void *user, json_t *object, json_t *lines, struct nl_yaml_error *error) {
    (void)lines;
    (void)error;
    *(json_t **)user = json_incref(json_object_iter_value(json_object_iter(object)));
    return NL_OK;
}

// Parses `text` as the field's YAML value. It is wrapped in a document as `list: [{KEY: TEXT}]`,
// because the YAML reader expects a list of objects and derives a number's unit from its key.
static int set_field_from_yaml(const struct nl_fields *fields, const char *path,
                               const struct path *resolved, const char *text) {
    const char *key = resolved->keys[resolved->n - 1];
    struct nl_yaml_error error = {0};
    json_t *value = NULL;
    char *document = NULL;
    if (strpbrk(text, "\r\n") != NULL) {
        return nl_cli_usage(fields->cli, "%s: write the value on one line", path);
    }
    const struct nl_yaml_handler handler = {
        .schema =
            json_pack("{s:{s:{s:s, s:{s:s, s:{s:O}}}}}", "properties", "list", "type", "array",
                      "items", "type", "object", "properties", key, resolved->schema),
        .object = on_object,
        .user = (void *)&value};
    int rv = NL_ENOMEM;
    if (handler.schema != NULL && asprintf(&document, "list:\n- %s: %s\n", key, text) >= 0) {
        rv = nl_yaml_read(document, &handler, &error);
        free(document);
    }
    json_decref(handler.schema);
    if (rv != NL_OK) {
        json_decref(value);
        return nl_cli_usage(fields->cli, "%s", rv == NL_EINVAL ? error.text : "out of memory");
    }
    return nl_field_put(fields, path, value);
}

int nl_field_set(const struct nl_fields *fields, const char *path, const char *text) {
    struct path resolved;
    int rc = resolve_writable(fields, path, &resolved);
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    const char *type = json_string_value(json_object_get(resolved.schema, "type"));
    if (type != NULL && strcmp(type, "string") != 0) {
        return set_field_from_yaml(fields, path, &resolved, text);
    }
    if (json_is_true(json_object_get(resolved.schema, "writeOnly"))) {
        return nl_cli_usage(fields->cli,
                            "%s is a secret, and other users can see arguments; use --%s-file",
                            path, path);
    }
    return nl_field_put(fields, path, json_string(text));
}
