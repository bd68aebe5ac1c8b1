#include "common/json/spec.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/json/message.h"
#include "common/proto/display.h"
#include "common/proto/messages.h"
#include "common/proto/task_features.h"
#include "common/shell/line_ends.h"

typedef Nodelink__V1__TaskSpec Spec;

#define SPEC (&nodelink__v1__task_spec__descriptor)

static const ProtobufCFieldDescriptor *find_spec_field(const char *name) {
    return nl_message_member(SPEC, name);
}

static bool kind_has_field(enum nl_spec_kind kind, const struct nl_task_field *field) {
    static const char *const LEFT_OUT[][12] = {
        [NL_SPEC_SUBMIT] = {NULL},
        [NL_SPEC_CHECK] = {"job", "job_parameters"},
        [NL_SPEC_OF_RUN] = {"agent_id"},
        [NL_SPEC_OF_JOB] = {"agent_id", "job", "job_parameters", "docker", "terminal",
                            "unattended_ms", "builtin", "start_by_ms", "finish_by_ms",
                            "allow_paused"},
    };
    return field->api_name != NULL && !nl_text_is_listed(field->name, LEFT_OUT[kind]);
}

// ---- scripts -----------------------------------------------------------------

// Returns the argv that runs a script, or an empty array if /bin/sh runs it as `cmd`. The caller
// owns the result.
static json_t *script_argv(const char *script) {
    const char *program;
    size_t len = nl_script_interpreter(script, &program);
    if (len == 0 || (len == strlen("/bin/sh") && strncmp(program, "/bin/sh", len) == 0)) {
        return json_array();
    }
    size_t program_len = strcspn(program, " \t\n");
    json_t *argv = json_pack("[s, s, s, s, s, s%]", "/bin/sh", "-c", NL_SCRIPT_FROM_ARGUMENT,
                             "script", script, program, program_len);
    if (program_len < len) {
        size_t skipped = program_len + strspn(program + program_len, " \t");
        json_array_append_new(argv, json_stringn(program + skipped, len - skipped));
    }
    return argv;
}

static int parse_script(Spec *spec, json_t *object, char *error_text, size_t error_size) {
    json_t *script = json_object_get(object, "script");
    if (json_object_get(object, "cmd") != NULL || json_object_get(object, "argv") != NULL) {
        return nl_json_refuse(error_text, error_size, "script cannot be combined with cmd or argv");
    }
    if (json_string_length(script) > NL_SCRIPT_ARGUMENT_MAX) {
        return nl_json_refuse(error_text, error_size,
                              "script is longer than 120 KiB; copy it to the hosts instead");
    }
    int rv =
        nl_json_take(&spec->base, find_spec_field("cmd"), "script", script, error_text, error_size);
    if (rv != NL_OK) {
        return rv;
    }
    (void)nl_script_convert_line_ends(spec->cmd);
    json_t *argv = script_argv(spec->cmd);
    rv = argv != NULL ? nl_json_take(&spec->base, find_spec_field("argv"), "script", argv,
                                     error_text, error_size)
                      : NL_ENOMEM;
    json_decref(argv);
    return rv;
}

static bool keeps_line_ends(const char *script) {
    char *copy = strdup(script);
    bool kept = copy != NULL && nl_script_convert_line_ends(copy) != NL_LINE_ENDS_CONVERTED;
    free(copy);
    return kept;
}

// Returns true if the JSON field `script` can replace the spec's `cmd` and `argv`.
static bool is_script(const Spec *spec) {
    if (spec->n_argv == 0 || strlen(spec->cmd) > NL_SCRIPT_ARGUMENT_MAX) {
        return false;
    }
    json_t *expected = script_argv(spec->cmd);
    json_t *argv = nl_json_value(&spec->base, find_spec_field("argv"));
    bool same = json_equal(expected, argv) != 0;
    json_decref(expected);
    json_decref(argv);
    return same && keeps_line_ends(spec->cmd);
}

// ---- from JSON ---------------------------------------------------------------

int nl_json_refuse_empty(const char *key, json_t *value, char *error_text, size_t error_size) {
    // The values of labels and parameters have their own rules. With argv, `cmd` is only displayed.
    static const char *const EXEMPT[] = {"labels", "parameters", "cmd", NULL};
    const char *name;
    json_t *member;
    if (nl_text_is_listed(key, EXEMPT)) {
        return NL_OK;
    }
    if (json_is_string(value) && json_string_length(value) == 0) {
        return nl_json_refuse(error_text, error_size, "%.64s is empty; give a value, or omit it",
                              key);
    }
    json_object_foreach(value, name, member) {
        if (nl_json_refuse_empty(name, member, error_text, error_size) != NL_OK) {
            return NL_EINVAL;
        }
    }
    return NL_OK;
}

static int parse_spec_field(Spec *spec, enum nl_spec_kind kind, json_t *object, const char *key,
                            char *error_text, size_t error_size) {
    if (kind != NL_SPEC_SUBMIT && strcmp(key, "script") == 0) {
        return parse_script(spec, object, error_text, error_size);
    }
    for (const struct nl_task_field *f = NL_TASK_FIELDS; f->name != NULL; f++) {
        if (kind_has_field(kind, f) && strcmp(key, f->api_name) == 0) {
            return nl_json_take(&spec->base, find_spec_field(f->name), key,
                                json_object_get(object, key), error_text, error_size);
        }
    }
    return nl_json_refuse(error_text, error_size, "unknown field '%.64s'", key);
}

int nl_json_spec_take(json_t *object, enum nl_spec_kind kind, Spec **ret, char *error_text,
                      size_t error_size) {
    const char *key;
    json_t *value;
    *ret = (Spec *)(void *)nl_message_new(SPEC);
    if (*ret == NULL) {
        return NL_ENOMEM;
    }
    if (!json_is_object(object)) {
        return nl_json_refuse(error_text, error_size, "an object is needed");
    }
    if (nl_json_refuse_empty("", object, error_text, error_size) != NL_OK) {
        return NL_EINVAL;
    }
    json_object_foreach(object, key, value) {
        int rv = parse_spec_field(*ret, kind, object, key, error_text, error_size);
        if (rv != NL_OK) {
            return rv;
        }
    }
    return kind == NL_SPEC_SUBMIT && (*ret)->agent_id[0] == '\0'
               ? nl_json_refuse(error_text, error_size, "agent is missing")
               : NL_OK;
}

// ---- to JSON -----------------------------------------------------------------

json_t *nl_json_spec(const Spec *spec, enum nl_spec_kind kind) {
    json_t *object = json_object();
    bool script = kind != NL_SPEC_SUBMIT && is_script(spec);
    if (script) {
        nl_json_put(object, "script", &spec->base, "cmd");
    }
    for (const struct nl_task_field *f = NL_TASK_FIELDS; f->name != NULL; f++) {
        // Omit `cmd` if the spec has an argv, because the cluster derives `cmd` from argv. Omit
        // `argv` too if it is written as `script`.
        bool implied = (strcmp(f->name, "cmd") == 0 && spec->n_argv > 0) ||
                       (strcmp(f->name, "argv") == 0 && script);
        if (kind_has_field(kind, f) && !implied) {
            nl_json_put(object, f->api_name, &spec->base, f->name);
        }
    }
    return object;
}

json_t *nl_json_spec_schema(enum nl_spec_kind kind) {
    json_t *properties = json_object();
    for (const struct nl_task_field *f = NL_TASK_FIELDS; f->name != NULL; f++) {
        if (kind_has_field(kind, f)) {
            json_object_set_new(properties, f->api_name, nl_json_schema(find_spec_field(f->name)));
        }
    }
    if (kind != NL_SPEC_SUBMIT) {
        json_object_set_new(properties, "script",
                            json_pack("{s:s, s:s}", "type", "string", "description",
                                      "A script that is run by the interpreter of its #! line. "
                                      "Use it instead of cmd and argv."));
    }
    json_object_set_new(json_object_get(properties, "agent"), "minLength", json_integer(1));
    json_object_set_new(json_object_get(json_object_get(properties, "env"), "items"), "pattern",
                        json_string("^[^=]+="));
    json_t *schema = nl_json_object_schema(properties);
    json_object_set_new(schema, "required",
                        kind == NL_SPEC_SUBMIT ? json_pack("[s]", "agent") : json_array());
    return schema;
}
