#include "tools/edit/flags.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "tools/core/env_file.h"
#include "tools/core/resources.h"
#include "tools/run/run.h"

enum { FILE_BYTES_MAX = 32768, PATH_SIZE = 320 };

// One occurrence of a flag.
struct use {
    const struct nl_fields *fields;
    const struct nl_edit_flag *flag;
    char *text;  // a copy of the value, which may be split
    bool first;
};

static int report_invalid_value(const struct use *u, const char *expected) {
    return nl_cli_usage(u->fields->cli, "--%s: expected %s in UTF-8", u->flag->name, expected);
}

// ---- lists and mappings ------------------------------------------------------

// Returns a copy of the field's list, for the caller to change and store again.
static json_t *copy_field_list(const struct use *u) {
    json_t *old = nl_field_get(u->fields, u->flag->path);
    return old != NULL ? json_deep_copy(old) : json_array();
}

static bool append_comma_separated(json_t *list, char *text) {
    for (const char *word; (word = strsep(&text, ",")) != NULL;) {
        if (word[0] == '\0' || json_array_append_new(list, json_string(word)) != 0) {
            return false;
        }
    }
    return true;
}

static int store_list(const struct use *u, json_t *list, bool ok, const char *expected) {
    if (!ok) {
        json_decref(list);
        return report_invalid_value(u, expected);
    }
    return nl_field_put(u->fields, u->flag->path, list);
}

static int set_list_field(const struct use *u) {
    json_t *list = u->first ? json_array() : copy_field_list(u);
    return store_list(u, list, append_comma_separated(list, u->text), "a list such as a,b");
}

static int set_pairs(const struct use *u, const char *separators) {
    char *rest = u->text, *value, path[PATH_SIZE];
    int rc = NL_EXIT_OK;
    while (rc == NL_EXIT_OK && (value = strsep(&rest, separators)) != NULL) {
        const char *key = strsep(&value, "=");
        snprintf(path, sizeof path, "%s.%s", u->flag->path, key);
        rc = key[0] != '\0' && value != NULL ? nl_field_put(u->fields, path, json_string(value))
                                             : report_invalid_value(u, "KEY=VALUE");
    }
    return rc;
}

static int set_env(const struct use *u) {
    size_t len = strcspn(u->text, "=");
    if (len == 0 || u->text[len] != '=') {
        return report_invalid_value(u, "KEY=VALUE");
    }
    json_t *list = copy_field_list(u), *item = json_string(u->text);
    size_t n = json_array_size(list), at = n;
    for (size_t i = 0; i < n; i++) {  // if the key is repeated, the last entry takes effect
        const char *old = json_string_value(json_array_get(list, i));
        at = old != NULL && strncmp(old, u->text, len + 1) == 0 ? i : at;
    }
    int failed = at < n ? json_array_set_new(list, at, item) : json_array_append_new(list, item);
    return store_list(u, list, failed == 0, "KEY=VALUE");
}

static int set_env_file(const struct use *u) {
    struct nl_envfile env = {0};
    struct use entry = *u;
    int rc = nl_env_file_read(u->fields->cli, u->text, &env);
    for (size_t i = 0; rc == NL_EXIT_OK && i < env.count; i++) {
        entry.text = env.items[i];
        rc = set_env(&entry);
    }
    nl_envfile_close(&env);
    return rc;
}

// Returns the parameter with this name, and adds it to the list if it is missing. Returns NULL if
// the name is not UTF-8.
static json_t *find_or_add_parameter(json_t *list, const char *name) {
    for (size_t i = 0; i < json_array_size(list); i++) {
        const char *known = json_string_value(json_object_get(json_array_get(list, i), "name"));
        if (known != NULL && strcmp(known, name) == 0) {
            return json_array_get(list, i);
        }
    }
    json_t *added = json_pack("{s:s}", "name", name);
    return json_array_append_new(list, added) == 0 ? added : NULL;
}

static int set_parameter(const struct use *u) {
    char *value = u->text;
    json_t *list = copy_field_list(u),
           *parameter = find_or_add_parameter(list, strsep(&value, "="));
    if (u->flag->form == NL_FORM_CHOICES) {
        json_t *choices = json_array();
        bool ok = value != NULL && append_comma_separated(choices, value);
        ok = json_object_set_new(parameter, "choices", choices) == 0 && ok;
        return store_list(u, list, ok, "NAME=VALUE,VALUE");
    }
    json_t *fallback = value != NULL ? json_string(value) : json_null();
    bool ok = json_object_set_new(parameter, "default", fallback) == 0;
    return store_list(u, list, ok, "NAME or NAME=DEFAULT");
}

// ---- single values -----------------------------------------------------------

static int set_enum_field(const struct use *u) {
    for (char *at = u->text; (at = strchr(at, '-')) != NULL;) {
        *at = '_';
    }
    return nl_field_set(u->fields, u->flag->path, u->text);
}

static int set_number(const struct use *u) {
    const char *zone = json_string_value(nl_field_get(u->fields, "timezone"));
    uint64_t number = 0, unused = 0;
    int rc = u->flag->form == NL_FORM_TIME
                 ? nl_run_read_at(u->fields->cli, u->text, zone, &number)
                 : nl_resources_read(u->fields->cli, NULL, u->text, &unused, &number);
    return rc == NL_EXIT_OK
               ? nl_field_put(u->fields, u->flag->path, json_integer((json_int_t)number))
               : rc;
}

// Sets the field to a file's contents. Errors omit the file name, because the user may have typed
// the secret itself by mistake.
static int set_from_file(const struct use *u) {
    char *data = NULL;
    size_t len = 0;
    int rv =
        nl_fs_read(strcmp(u->text, "-") == 0 ? "/dev/stdin" : u->text, FILE_BYTES_MAX, &data, &len);
    if (rv != NL_OK) {
        return nl_cli_usage(u->fields->cli,
                            "--%s: cannot read the file (%s); give the name of a file, or -",
                            u->flag->name, nl_strerror(rv));
    }
    int rc = len > 0 && strlen(data) == len
                 ? nl_field_put(u->fields, u->flag->path, json_string(data))
                 : report_invalid_value(u, "a file with text");
    explicit_bzero(data, len);
    free(data);
    return rc;
}

static int set_hook_host(const struct use *u) {
    bool before = nl_field_get(u->fields, "before") != NULL;
    bool after = nl_field_get(u->fields, "after") != NULL;
    if (!before && !after) {
        return nl_cli_usage(u->fields->cli, "--hooks-on needs --before or --after");
    }
    int rc = before ? nl_field_set(u->fields, "before.agent", u->text) : NL_EXIT_OK;
    return rc == NL_EXIT_OK && after ? nl_field_set(u->fields, "after.agent", u->text) : rc;
}

static int apply_flag_value(const struct use *u) {
    switch (u->flag->form) {
        case NL_FORM_TRUE:
            return nl_field_put(u->fields, u->flag->path, json_true());
        case NL_FORM_NAME:
            return set_enum_field(u);
        case NL_FORM_WORDS:
            return set_list_field(u);
        case NL_FORM_LABELS:
            return set_pairs(u, ",");
        case NL_FORM_PAIR:
            return set_pairs(u, "");
        case NL_FORM_ENV:
            return set_env(u);
        case NL_FORM_ENV_FILE:
            return set_env_file(u);
        case NL_FORM_PARAMETER:
        case NL_FORM_CHOICES:
            return set_parameter(u);
        case NL_FORM_CPUS:
        case NL_FORM_TIME:
            return set_number(u);
        case NL_FORM_FILE:
            return set_from_file(u);
        case NL_FORM_HOOK_HOST:
            return set_hook_host(u);
        case NL_FORM_PAUSE:
            if (strcmp(u->text, "ask") == 0) {
                return nl_field_put(u->fields, "ask", json_true());
            }
            break;
        case NL_FORM_VALUE:
            break;
    }
    return nl_field_set(u->fields, u->flag->path, u->text);
}

// ---- the command line --------------------------------------------------------

// Rejects an empty value, so that an unset shell variable cannot remove a setting.
static int reject_empty_value(const struct nl_fields *fields, const char *path) {
    return nl_cli_usage(fields->cli, "%s: the value is empty; to remove the field, use --unset %s",
                        path, path);
}

static int apply_set_flag(const struct nl_fields *fields, char *text) {
    const char *path = strsep(&text, "=");
    if (text == NULL) {
        return nl_cli_usage(fields->cli, "--set %s is not FIELD=VALUE", path);
    }
    return text[0] != '\0' ? nl_field_set(fields, path, text) : reject_empty_value(fields, path);
}

// Environment files come first, because --env overrides them. Flags that depend on others come
// last: a time on --timezone, and --hooks-on on --before and --after.
enum pass { PASS_FILES, PASS_VALUES, PASS_TIMES, PASS_COUNT };

static enum pass pass_of(const struct nl_edit_flag *flag) {
    if (flag->form == NL_FORM_ENV_FILE) {
        return PASS_FILES;
    }
    return flag->form == NL_FORM_TIME || flag->form == NL_FORM_HOOK_HOST ? PASS_TIMES : PASS_VALUES;
}

// Applies the flag at `index` of the command line if it belongs to this pass.
static int apply_flag_at(const struct nl_fields *fields, const struct nl_edit_flag *flag,
                         const struct nl_operands *operands, size_t index, enum pass pass) {
    const struct nl_arg_typed *typed = &operands->flags[index];
    const struct nl_operands before = {.flags = operands->flags, .n_flags = index};
    while (flag->name != NULL && strcmp(flag->name, typed->name) != 0) {
        flag++;
    }
    const struct use use = {fields, flag, strdup(typed->value != NULL ? typed->value : "true"),
                            !nl_args_was_typed(&before, typed->name)};
    int rc = NL_EXIT_OK;
    if (use.text == NULL) {
        rc = nl_cli_usage(fields->cli, "out of memory");
    } else if (strcmp(typed->name, "set") == 0 && pass == PASS_VALUES) {
        rc = apply_set_flag(fields, use.text);
    } else if (flag->name != NULL && pass_of(flag) == pass) {
        rc = use.text[0] != '\0' ? apply_flag_value(&use) : reject_empty_value(fields, flag->path);
    }
    free(use.text);
    return rc;
}

static int set_argv(const struct nl_fields *fields, char *const *words, size_t n) {
    json_t *argv = json_array();
    for (size_t i = 0; argv != NULL && i < n; i++) {
        if (json_array_append_new(argv, json_string(words[i])) != 0) {
            json_decref(argv);
            argv = NULL;
        }
    }
    return nl_field_put(fields, fields->kind == NL_KIND_SCHEDULE ? "spec.argv" : "argv", argv);
}

// Sets the script from standard input. A script with arguments is stored as argv, because the field
// `script` cannot hold arguments.
static int set_script(const struct nl_fields *fields, char *const *arguments, size_t n) {
    const char *path = fields->kind == NL_KIND_SCHEDULE ? "spec.script" : "script";
    struct nl_run_script script = {0};
    int rc = nl_run_read_script(fields->cli, arguments, n, &script);
    // a script that is too large is rejected when the field is parsed
    if (rc == NL_EXIT_OK && (n == 0 || script.large)) {
        rc = nl_field_put(fields, path, json_string(script.text));
    } else if (rc == NL_EXIT_OK) {
        rc = set_argv(fields, script.argv, script.n_argv);
    }
    nl_run_script_close(&script);
    return rc;
}

// Sets the command after "--". As with `nodelink run`, a single word is a shell command line, and
// "-" reads a script from standard input.
static int set_command(const struct nl_fields *fields, const struct nl_operands *operands) {
    if (operands->n_command == 0 || operands->command[0][0] == '\0') {
        return nl_cli_usage(fields->cli, "the command after -- is empty");
    }
    if (fields->kind != NL_KIND_ROLE && strcmp(operands->command[0], "-") == 0) {
        return set_script(fields, operands->command + 1, operands->n_command - 1);
    }
    if (fields->kind != NL_KIND_ROLE && operands->n_command == 1) {
        return nl_field_put(fields, fields->kind == NL_KIND_SCHEDULE ? "spec.cmd" : "cmd",
                            json_string(operands->command[0]));
    }
    return set_argv(fields, operands->command, operands->n_command);
}

int nl_edit_apply_flags(const struct nl_fields *fields, const struct nl_edit_flag *flags,
                        const struct nl_operands *operands) {
    int rc = NL_EXIT_OK;
    for (size_t i = 0; rc == NL_EXIT_OK && i < operands->n_flags; i++) {
        if (strcmp(operands->flags[i].name, "unset") == 0) {
            rc = nl_field_unset(fields, operands->flags[i].value);
        }
    }
    for (enum pass pass = PASS_FILES; pass < PASS_COUNT; pass++) {
        for (size_t i = 0; rc == NL_EXIT_OK && i < operands->n_flags; i++) {
            rc = apply_flag_at(fields, flags, operands, i, pass);
        }
    }
    return rc == NL_EXIT_OK && operands->command != NULL ? set_command(fields, operands) : rc;
}
