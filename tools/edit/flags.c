#include "tools/edit/flags.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/config/value.h"
#include "common/json/plan.h"
#include "tools/core/env_file.h"
#include "tools/core/resources.h"
#include "tools/run/batches.h"

enum { FILE_BYTES_MAX = 32768, PATH_SIZE = 320 };

// One occurrence of a flag.
struct use {
    const struct nl_fields *fields;
    const struct nl_edit_flag *flag;
    char *text;  // a copy of the value, which may be split
    bool first;
};

static int report_invalid_value(const struct use *u, const char *expected) {
    return nl_cli_usage(u->fields->cli, "--%s: expected %s", u->flag->name, expected);
}

// ---- lists and mappings ------------------------------------------------------

// Returns a copy of the field's list, for the caller to change and store again.
static json_t *copy_field_list(const struct use *u) {
    json_t *old = nl_field_get(u->fields, u->flag->path);
    return old != NULL ? json_deep_copy(old) : json_array();
}

static json_t *parse_word(const char *text) {
    return text[0] != '\0' ? json_string(text) : NULL;
}

static bool append_comma_separated(json_t *list, char *text, json_t *(*parse)(const char *)) {
    for (const char *word; (word = strsep(&text, ",")) != NULL;) {
        if (json_array_append_new(list, parse(word)) != 0) {
            return false;
        }
    }
    return true;
}

static int store_value(const struct use *u, json_t *value, bool ok, const char *expected) {
    if (!ok) {
        json_decref(value);
        return report_invalid_value(u, expected);
    }
    return nl_field_put(u->fields, u->flag->path, value);
}

static int set_words(const struct use *u) {
    json_t *list = u->first ? json_array() : copy_field_list(u);
    return store_value(u, list, append_comma_separated(list, u->text, parse_word),
                       "a list such as a,b in UTF-8");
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
    return store_value(u, list, failed == 0, "KEY=VALUE");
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
        bool ok = value != NULL && value[0] != '\0' &&
                  append_comma_separated(choices, value, json_string);
        ok = json_object_set_new(parameter, "choices", choices) == 0 && ok;
        return store_value(u, list, ok, "NAME=VALUE,VALUE");
    }
    if (u->fields->is_new && json_object_get(parameter, "default") != NULL) {
        return store_value(u, list, true, "");  // in `job set`, the first declaration wins
    }
    json_t *fallback = value != NULL ? json_string(value) : json_null();
    bool ok = json_object_set_new(parameter, "default", fallback) == 0;
    return store_value(u, list, ok, "NAME or NAME=DEFAULT");
}

// ---- single values -----------------------------------------------------------

static int set_enum_field(const struct use *u) {
    for (char *at = u->text; (at = strchr(at, '-')) != NULL;) {
        *at = '_';
    }
    return nl_field_set(u->fields, u->flag->path, u->text);
}

static int set_cron(const struct use *u) {
    if (strcmp(u->text, "@reboot") != 0) {
        return nl_field_set(u->fields, u->flag->path, u->text);
    }
    nl_cli_confirm(u->fields->cli,
                   "nodelink: --cron @reboot is read as if you use --when boot (in YAML, when: "
                   "boot), which also runs when a host joins");
    return nl_field_set(u->fields, "when", "boot");
}

static int read_number(const struct use *u, uint64_t *ret) {
    const struct nl_cli *cli = u->fields->cli;
    enum nl_flag_form form = u->flag->form;
    uint64_t unused;
    if (form == NL_FORM_TIME) {
        return nl_run_read_at(cli, u->text, json_string_value(nl_field_get(u->fields, "timezone")),
                              ret);
    }
    if (form == NL_FORM_SIZE) {
        return nl_resources_read(cli, u->text, NULL, ret, &unused);
    }
    if (form == NL_FORM_CPUS) {
        return nl_resources_read(cli, NULL, u->text, &unused, ret);
    }
    if (form >= NL_FORM_DURATION) {
        return nl_parse_duration_ms(u->text, ret) == NL_OK
                   ? NL_EXIT_OK
                   : report_invalid_value(u, "a duration such as 90s or 10m");
    }
    bool may_be_zero = !u->fields->is_new || form != NL_FORM_ATTEMPTS;
    bool ok = nl_parse_u64(u->text, ret) == NL_OK && (*ret > 0 || may_be_zero);
    return ok ? NL_EXIT_OK : report_invalid_value(u, "a number such as 1");
}

static int set_number(const struct use *u) {
    enum nl_flag_form form = u->flag->form;
    uint64_t number = 0;
    int rc = read_number(u, &number);
    if (rc == NL_EXIT_OK && form == NL_FORM_WAIT) {
        rc = nl_field_put(u->fields, "no_wait", json_boolean(number == 0));
    }
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    number = form == NL_FORM_GRACE ? nl_arg_given(number) : number;
    if (number == 0 || (number == 1 && form == NL_FORM_ATTEMPTS)) {
        return nl_field_unset(u->fields, u->flag->path);
    }
    return nl_field_put(u->fields, u->flag->path, json_integer((json_int_t)number));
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
                 : report_invalid_value(u, "a file with text in UTF-8");
    explicit_bzero(data, len);
    free(data);
    return rc;
}

// ---- rollout flags -----------------------------------------------------------

static int set_rollout_list(const struct use *u, bool of_names,
                            const struct nl_rollout_value *value) {
    json_t *list = u->first ? json_array() : copy_field_list(u);
    for (size_t i = 0; i < value->n; i++) {
        json_t *item =
            of_names ? json_string(value->names[i]) : nl_json_plan_count(value->counts[i]);
        if (json_array_append_new(list, item) != 0) {
            json_decref(list);
            return nl_cli_usage(u->fields->cli, "out of memory");
        }
    }
    return nl_field_put(u->fields, u->flag->path, list);
}

static int set_rollout_field(const struct use *u) {
    struct nl_rollout_flag flag = *nl_rollout_find(u->flag->name);
    struct nl_rollout_value value = {};
    const char *path = u->flag->path;
    char why[NL_ROLLOUT_WHY_SIZE];
    flag.refuses_zero = flag.refuses_zero && u->fields->is_new;
    if (!nl_rollout_convert(&flag, u->text, &value, why)) {
        return nl_cli_usage(u->fields->cli, "%s", why);
    }
    switch (flag.form) {
        case NL_ROLLOUT_TRUE:
            return nl_field_put(u->fields, path, json_true());
        case NL_ROLLOUT_TEXT:
        case NL_ROLLOUT_COMMAND:
            return nl_field_set(u->fields, path, u->text);
        case NL_ROLLOUT_NAMES:
        case NL_ROLLOUT_COUNTS:
            return set_rollout_list(u, flag.form == NL_ROLLOUT_NAMES, &value);
        case NL_ROLLOUT_COUNT:
            return nl_field_put(u->fields, path, nl_json_plan_count((uint32_t)value.number));
        default:
            break;
    }
    if (value.ask) {
        return nl_field_put(u->fields, "ask", json_true());
    }
    if (value.number != 0) {
        return nl_field_put(u->fields, path, json_integer((json_int_t)value.number));
    }
    int rc = flag.form == NL_ROLLOUT_PAUSE ? nl_field_unset(u->fields, "ask") : NL_EXIT_OK;
    return rc == NL_EXIT_OK ? nl_field_unset(u->fields, path) : rc;
}

// ---- any flag ----------------------------------------------------------------

struct nl_edit_flag nl_edit_find_flag(const struct nl_edit_flag *flags, const char *name) {
    while (flags->name != NULL && strcmp(flags->name, name) != 0) {
        flags++;
    }
    const struct nl_rollout_flag *rollout = nl_rollout_find(name);
    if (flags->name != NULL || rollout == nullptr) {
        return *flags;
    }
    return (struct nl_edit_flag){.name = rollout->name,
                                 .path = rollout->field,
                                 .form = NL_FORM_ROLLOUT,
                                 .needs = rollout->needs,
                                 .of_hooks = rollout->of_hooks};
}

bool nl_edit_takes_duration(const struct nl_edit_flag *flag) {
    if (flag->form == NL_FORM_ROLLOUT) {
        return nl_rollout_find(flag->name)->form >= NL_ROLLOUT_DURATION;
    }
    return flag->form >= NL_FORM_DURATION;
}

static int apply_flag_value(const struct use *u) {
    switch (u->flag->form) {
        case NL_FORM_TRUE:
            return nl_field_put(u->fields, u->flag->path, json_true());
        case NL_FORM_NAME:
            return set_enum_field(u);
        case NL_FORM_WORDS:
            return set_words(u);
        case NL_FORM_ROLLOUT:
            return set_rollout_field(u);
        case NL_FORM_CRON:
            return set_cron(u);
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
        case NL_FORM_FILE:
            return set_from_file(u);
        case NL_FORM_VALUE:
            return nl_field_set(u->fields, u->flag->path, u->text);
        default:
            return set_number(u);
    }
}

// ---- flags that involve other fields -----------------------------------------

static const char *last_key(const char *path) {
    const char *dot = strrchr(path, '.');
    return dot != NULL ? dot + 1 : path;
}

static int apply_to_hooks(const struct use *u) {
    static const char *const HOOKS[] = {"before", "after", NULL};
    char path[PATH_SIZE];
    const struct nl_edit_flag flag = {.name = u->flag->name, .path = path, .form = u->flag->form};
    const struct use of_hook = {u->fields, &flag, u->text, u->first};
    if (nl_field_get(u->fields, "before") == NULL && nl_field_get(u->fields, "after") == NULL) {
        return nl_cli_usage(u->fields->cli, "--%s needs --before or --after", flag.name);
    }
    int rc = NL_EXIT_OK;
    for (const char *const *hook = HOOKS; rc == NL_EXIT_OK && *hook != NULL; hook++) {
        snprintf(path, sizeof path, "%s.%s", *hook, last_key(u->flag->path));
        if (nl_field_get(u->fields, *hook) != NULL) {
            rc = apply_flag_value(&of_hook);
        }
    }
    return rc;
}

// Adds the flag's implied fields that are missing, or removes those that the command line has not
// set.
static int update_implied(const struct nl_fields *fields, const struct nl_edit_flag *flag,
                          bool add) {
    int rc = NL_EXIT_OK, parent_len = (int)(last_key(flag->path) - flag->path);
    for (const struct nl_implied_field *f = flag->implies; rc == NL_EXIT_OK && f->key != NULL;
         f++) {
        char path[PATH_SIZE];
        snprintf(path, sizeof path, "%.*s%s", parent_len, flag->path, f->key);
        if (add && f->value != 0 && nl_field_get(fields, path) == NULL) {
            rc = nl_field_put(fields, path, json_integer(f->value));
        } else if (!add && json_object_get(fields->given, path) == NULL) {
            rc = nl_field_unset(fields, path);
        }
    }
    return rc;
}

static int apply_flag(const struct use *u) {
    const struct nl_edit_flag *flag = u->flag;
    if (flag->of_hooks) {
        return apply_to_hooks(u);
    }
    bool was_set = nl_field_get(u->fields, flag->path) != NULL;
    bool lacks_need = flag->needs != NULL && nl_field_get(u->fields, flag->needs) == NULL;
    int rc = apply_flag_value(u);
    if (rc != NL_EXIT_OK || nl_field_get(u->fields, flag->path) == NULL) {
        return rc;
    }
    if (lacks_need) {
        return nl_cli_usage(u->fields->cli, "--%s is missing; --%s needs it", last_key(flag->needs),
                            flag->name);
    }
    return flag->implies != NULL && !was_set ? update_implied(u->fields, flag, true) : NL_EXIT_OK;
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
// last: a time on --timezone, --choice on --param, and --hooks-on on --before and --after.
enum pass { PASS_FILES, PASS_VALUES, PASS_DEPENDENT, PASS_COUNT };

static enum pass pass_of(const struct nl_edit_flag *flag) {
    if (flag->form == NL_FORM_ENV_FILE) {
        return PASS_FILES;
    }
    bool depends = flag->needs != NULL || flag->of_hooks || flag->form == NL_FORM_TIME ||
                   flag->form == NL_FORM_CHOICES;
    return depends ? PASS_DEPENDENT : PASS_VALUES;
}

// In a new definition, only the last value of a flag that is not a list counts, as with `run`.
static bool is_overridden(const struct nl_fields *fields, const struct nl_operands *operands,
                          size_t index) {
    const char *name = operands->flags[index].name;
    const struct nl_operands later = {.flags = operands->flags + index + 1,
                                      .n_flags = operands->n_flags - index - 1};
    return fields->is_new && nl_args_was_typed(&later, name) &&
           nl_args_find(fields->cli->command->args, name)->type != NL_ARG_LIST;
}

// A new definition gets here only with an empty text, such as that of --about.
static int apply_empty_value(const struct nl_fields *fields, const struct nl_edit_flag *flag) {
    if (flag->of_hooks) {
        return nl_cli_usage(fields->cli, "--%s: the value is empty", flag->name);
    }
    return fields->is_new ? NL_EXIT_OK : reject_empty_value(fields, flag->path);
}

// Applies the flag at `index` of the command line if it belongs to this pass.
static int apply_flag_at(const struct nl_fields *fields, const struct nl_edit_flag *flags,
                         const struct nl_operands *operands, size_t index, enum pass pass) {
    const struct nl_arg_typed *typed = &operands->flags[index];
    const struct nl_operands before = {.flags = operands->flags, .n_flags = index};
    const struct nl_edit_flag found = nl_edit_find_flag(flags, typed->name), *flag = &found;
    const struct use use = {fields, flag, strdup(typed->value != NULL ? typed->value : "true"),
                            !nl_args_was_typed(&before, typed->name)};
    int rc = NL_EXIT_OK;
    if (use.text == NULL) {
        rc = nl_cli_usage(fields->cli, "out of memory");
    } else if (strcmp(typed->name, "set") == 0 && pass == PASS_VALUES) {
        rc = apply_set_flag(fields, use.text);
    } else if (flag->name != NULL && pass_of(flag) == pass &&
               !is_overridden(fields, operands, index)) {
        rc = use.text[0] != '\0' ? apply_flag(&use) : apply_empty_value(fields, flag);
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

// Sets the script from standard input. A script that is large or has arguments is stored as argv,
// because the field `script` cannot hold it.
static int set_script(const struct nl_fields *fields, char *const *arguments, size_t n,
                      struct nl_run_script *script) {
    const char *path = fields->kind == NL_KIND_SCHEDULE ? "spec.script" : "script";
    int rc = nl_run_read_script(fields->cli, arguments, n, script);
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    return n == 0 && !script->large ? nl_field_put(fields, path, json_string(script->text))
                                    : set_argv(fields, script->argv, script->n_argv);
}

// Sets the command after "--". As with `nodelink run`, a single word is a shell command line, and
// "-" reads a script from standard input.
static int set_command(const struct nl_fields *fields, const struct nl_operands *operands,
                       struct nl_run_script *script) {
    if (operands->n_command == 0 || operands->command[0][0] == '\0') {
        return nl_cli_usage(fields->cli, "the command after -- is empty");
    }
    if (fields->kind != NL_KIND_ROLE && strcmp(operands->command[0], "-") == 0) {
        return set_script(fields, operands->command + 1, operands->n_command - 1, script);
    }
    if (fields->kind != NL_KIND_ROLE && operands->n_command == 1) {
        return nl_field_put(fields, fields->kind == NL_KIND_SCHEDULE ? "spec.cmd" : "cmd",
                            json_string(operands->command[0]));
    }
    return set_argv(fields, operands->command, operands->n_command);
}

int nl_edit_apply_flags(const struct nl_fields *fields, const struct nl_edit_flag *flags,
                        const struct nl_operands *operands, struct nl_run_script *script) {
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
    for (size_t i = 0; rc == NL_EXIT_OK && i < operands->n_flags; i++) {
        if (strcmp(operands->flags[i].name, "unset") == 0) {
            rc = nl_field_check_unset(fields, operands->flags[i].value);
        }
    }
    for (const struct nl_edit_flag *flag = flags; rc == NL_EXIT_OK && flag->name != NULL; flag++) {
        if (flag->implies != NULL && nl_field_get(fields, flag->path) == NULL) {
            rc = update_implied(fields, flag, false);
        }
    }
    // A new definition that runs a job or steps may end with "--".
    bool has_command = fields->is_new ? operands->n_command > 0 : operands->command != NULL;
    return rc == NL_EXIT_OK && has_command ? set_command(fields, operands, script) : rc;
}
