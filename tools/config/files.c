#include "tools/config/files.h"

#include <dirent.h>
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/secret.h"
#include "common/config/textfile.h"
#include "common/json/message.h"
#include "common/proto/display.h"
#include "common/proto/plan.h"
#include "tools/config/sso_users.h"
#include "tools/core/cli.h"

enum { FILE_BYTES_MAX = 16 << 20, VALUE_BYTES_MAX = 64 << 10, DEPTH_MAX = 16, KEY_SIZE = 64 };

// Fields of a notification target that can be read from another file or an environment variable, so
// that no secret has to be stored in git.
static const struct {
    const char *key, *from_file, *from_variable;
} REFERENCES[] = {
    {"url", "url_file", "url_env"}, {"key", "key_file", "key_env"}, {"ca", "ca_file", "ca_env"}};

static size_t get_field_line(const json_t *lines, const char *field) {
    const json_t *line = json_object_get(lines, field);
    return (size_t)json_integer_value(line != NULL ? line : json_object_get(lines, ""));
}

size_t nl_declared_line(const struct nl_declared *object, const char *field) {
    return get_field_line(object->lines, field);
}

void nl_files_close(struct nl_files *files) {
    for (size_t i = 0; i < files->n; i++) {
        json_decref(files->objects[i].lines);
        nl_change_free(files->objects[i].change);
    }
    for (int kind = 0; kind < NL_KINDS; kind++) {
        json_decref(files->names[kind]);
    }
    nl_buf_close(&files->storage);
    json_decref(files->schema);
    json_decref(files->paths);
    json_decref(files->skipped);
    json_decref(files->referenced);
}

// Builds the schema of a configuration file. A list reply of the HTTP API is also a valid file, so
// the schema ignores its metadata keys.
static json_t *file_schema(void) {
    static const char *const SKIPPED[] = {"index", "term", "node", "stale"};
    json_t *properties = json_object();
    for (int kind = 0; kind < NL_KINDS; kind++) {
        json_t *schema = nl_definition_schema((enum nl_kind)kind);
        json_t *fields = json_object_get(schema, "properties");
        for (size_t i = 0; kind == NL_KIND_TARGET && i < sizeof REFERENCES / sizeof *REFERENCES;
             i++) {
            json_object_set(fields, REFERENCES[i].from_file, json_object_get(fields, "name"));
            json_object_set(fields, REFERENCES[i].from_variable, json_object_get(fields, "name"));
        }
        if (kind == NL_KIND_USER) {
            nl_sso_user_schema(fields);
        }
        json_object_set_new(properties, NL_KIND_INFO[kind].list,
                            json_pack("{s:s, s:o}", "type", "array", "items", schema));
    }
    for (size_t i = 0; i < sizeof SKIPPED / sizeof *SKIPPED; i++) {
        json_object_set_new(properties, SKIPPED[i], json_pack("{s:b}", "readOnly", 1));
    }
    return nl_json_object_schema(properties);
}

// ---- files that are skipped --------------------------------------------------

static int record_skipped_file(struct nl_files *files, const char *path, const char *why) {
    files->skipped = files->skipped != NULL ? files->skipped : json_object();
    return json_object_set_new_nocheck(files->skipped, path, json_string(why)) == 0 ? NL_OK
                                                                                    : NL_ENOMEM;
}

static void record_used_file(struct nl_files *files, const char *path) {
    char real[PATH_MAX];
    files->referenced = files->referenced != NULL ? files->referenced : json_object();
    if (realpath(path, real) != NULL) {
        json_object_set_new_nocheck(files->referenced, real, json_true());
    }
}

json_t *nl_files_skipped(const struct nl_files *files) {
    char real[PATH_MAX];
    const char *path;
    json_t *why, *unused = json_object();
    json_object_foreach(files->skipped, path, why) {
        if (realpath(path, real) == NULL || json_object_get(files->referenced, real) == NULL) {
            json_object_set_nocheck(unused, path, why);
        }
    }
    return unused;
}

void nl_files_warn_of_skipped(const struct nl_files *files, json_t *warnings) {
    enum { SHOWN_MAX = 20 };
    char text[PATH_MAX + 128];
    const char *path;
    json_t *why, *skipped = nl_files_skipped(files);
    size_t n = 0;
    json_object_foreach(skipped, path, why) {
        if (n++ < SHOWN_MAX) {
            snprintf(text, sizeof text, "%s is skipped: %s", path, json_string_value(why));
            json_array_append_new(warnings, nl_output_string(text));
        }
    }
    json_decref(skipped);
    if (n > SHOWN_MAX) {
        json_array_append_new(warnings, json_sprintf("%zu more files are skipped", n - SHOWN_MAX));
    }
}

// ---- values from files and the environment -----------------------------------

// Reads a field's value from the file `path`. A relative path is resolved against the directory of
// the configuration file.
static int read_value_file(struct nl_files *files, const char *path, json_t **ret) {
    const char *slash = strrchr(files->file, '/');
    char full[PATH_MAX], *text = NULL;
    int directory_len = path[0] != '/' && slash != NULL ? (int)(slash + 1 - files->file) : 0;
    int len = snprintf(full, sizeof full, "%.*s%s", directory_len, files->file, path);
    int rv = len < (int)sizeof full ? nl_textfile_read(full, VALUE_BYTES_MAX, &text) : NL_ETOOBIG;
    if (rv == NL_OK) {
        record_used_file(files, full);
        *ret = json_string(text);
        nl_free_secret(text);
    }
    return rv;
}

static int resolve_reference(struct nl_files *files, json_t *object, const json_t *lines,
                             size_t i) {
    const char *key = REFERENCES[i].key;
    const char *path = json_string_value(json_object_get(object, REFERENCES[i].from_file));
    const char *variable = json_string_value(json_object_get(object, REFERENCES[i].from_variable));
    const char *used = path != NULL ? REFERENCES[i].from_file : REFERENCES[i].from_variable;
    size_t line = get_field_line(lines, used);
    json_t *value = NULL;
    if (path == NULL && variable == NULL) {
        return NL_OK;
    }
    if ((path != NULL && variable != NULL) || json_object_get(object, key) != NULL) {
        return nl_yaml_fail(&files->error, line, "give only one of %s, %s_file and %s_env", key,
                            key, key);
    }
    int rv = files->sandboxed ? NL_EPERM
             : path != NULL   ? read_value_file(files, path, &value)
                              : NL_OK;
    if (rv != NL_OK) {
        return nl_yaml_fail(&files->error, line, "%s: cannot read the file that it names: %s", used,
                            nl_textfile_problem(rv));
    }
    value = path != NULL ? value : json_string(getenv(variable));
    // Reject an empty value. The cluster would keep the stored secret, which would hide the
    // mistake.
    if (json_string_length(value) == 0) {
        json_decref(value);
        return nl_yaml_fail(&files->error, line, "%s: the %s", used,
                            path != NULL ? "file that it names is empty, or is not UTF-8 text"
                                         : "environment variable that it names is unset or empty");
    }
    json_object_del(object, used);
    return json_object_set_new(object, key, value) == 0 ? NL_OK : NL_ENOMEM;
}

// ---- objects -----------------------------------------------------------------

// Returns true if the spec has both `argv` and a different `cmd`. The cluster would ignore `cmd`,
// although the author probably meant `argv` as its arguments.
static bool has_cmd_argv_conflict(const Nodelink__V1__TaskSpec *spec) {
    char *shown = NULL;
    if (spec == NULL || spec->n_argv == 0 || spec->cmd[0] == '\0' || spec->input) {
        return false;
    }
    bool differs = nl_spec_correct_cmd(spec, &shown) == NL_OK && shown != NULL;
    free(shown);
    return differs;
}

// Returns the name of the field that has both `cmd` and a conflicting `argv`, or NULL.
static const char *find_cmd_argv_conflict(const Nodelink__V1__ConfigChange *change) {
    if (change->job != NULL && has_cmd_argv_conflict(change->job->job->spec)) {
        return "cmd";
    }
    const Nodelink__V1__RunPlan *plan = change->job != NULL ? change->job->job->rollout : NULL;
    if (change->schedule != NULL) {
        plan = change->schedule->schedule->plan;
    }
    if (plan != NULL && has_cmd_argv_conflict(plan->spec)) {
        return "spec";
    }
    for (enum nl_plan_extra i = 0; plan != NULL && i < NL_PLAN_EXTRAS; i++) {
        if (has_cmd_argv_conflict(nl_plan_extra(plan, i))) {
            return NL_PLAN_EXTRA_NAMES[i];
        }
    }
    return NULL;
}

static int parse_object(struct nl_files *files, json_t *object, const json_t *lines,
                        Nodelink__V1__ConfigChange **ret) {
    const char *kind = NL_KIND_INFO[files->kind].name;
    char why[400], field[KEY_SIZE];
    int rv = NL_OK;
    for (size_t i = 0; rv == NL_OK && i < sizeof REFERENCES / sizeof *REFERENCES; i++) {
        rv = resolve_reference(files, object, lines, i);
    }
    if (rv != NL_OK) {
        return rv;
    }
    const char *name = json_string_value(json_object_get(object, "name"));
    rv = nl_is_sso_user_definition(files->kind, object)
             ? nl_sso_user_parse(object, ret, why, sizeof why)
             : nl_definition_parse(files->kind, object, ret, why, sizeof why);
    if (rv == NL_EINVAL) {
        snprintf(field, sizeof field, "%.*s", (int)strcspn(why, ": "), why);
        return nl_yaml_fail(&files->error, get_field_line(lines, field), "%s%s%.64s: %s", kind,
                            name != NULL ? " " : "", name != NULL ? name : "", why);
    }
    const char *twice = rv == NL_OK ? find_cmd_argv_conflict(*ret) : NULL;
    return twice == NULL ? rv
                         : nl_yaml_fail(&files->error, get_field_line(lines, twice),
                                        "%s %.64s: cmd and argv are different commands; keep one "
                                        "(argv includes the program)",
                                        kind, name);
}

static int on_list(void *user, const char *key) {
    struct nl_files *files = user;
    files->n_lists++;
    files->kind = NL_KIND_GROUP;
    while (strcmp(NL_KIND_INFO[files->kind].list, key) != 0) {
        files->kind++;
    }
    if (files->names[files->kind] == NULL) {
        files->names[files->kind] = json_object();
    }
    return files->names[files->kind] != NULL ? NL_OK : NL_ENOMEM;
}

static int add_object(struct nl_files *files, struct nl_declared *object, const char *name) {
    json_t *names = files->names[object->kind];
    const json_t *index = json_object_get(names, name);
    if (index != NULL) {
        const struct nl_declared *first = &files->objects[json_integer_value(index)];
        return nl_yaml_fail(&files->error, nl_declared_line(object, "name"),
                            "%s %.64s is already defined at %s:%zu",
                            NL_KIND_INFO[object->kind].name, name, first->file,
                            nl_declared_line(first, "name"));
    }
    if (json_object_set_new(names, name, json_integer((json_int_t)files->n)) != 0) {
        return NL_ENOMEM;
    }
    object->name = json_object_iter_key(json_object_iter_at(names, name));
    if (nl_buf_append(&files->storage, object, sizeof *object) != NL_OK) {
        return NL_ENOMEM;
    }
    json_incref(object->lines);
    files->objects = (struct nl_declared *)(void *)files->storage.data;
    files->n++;
    return NL_OK;
}

static int on_object(void *user, json_t *object, json_t *lines, struct nl_yaml_error *error) {
    struct nl_files *files = user;
    struct nl_declared declared = {.kind = files->kind, .file = files->file, .lines = lines};
    (void)error;  // `error` points to files->error
    int rv = parse_object(files, object, lines, &declared.change);
    if (rv == NL_OK) {
        rv = add_object(files, &declared, json_string_value(json_object_get(object, "name")));
    }
    if (rv != NL_OK) {
        nl_change_free(declared.change);
    }
    return rv;
}

// ---- files and directories ---------------------------------------------------

// Sets the current file for error messages, and keeps a copy of its path.
static int set_current_file(struct nl_files *files, const char *path) {
    json_t *copy = json_string_nocheck(path);
    files->paths = files->paths != NULL ? files->paths : json_array();
    if (json_array_append_new(files->paths, copy) != 0) {
        return NL_ENOMEM;
    }
    files->file = json_string_value(copy);
    return NL_OK;
}

// JSON escapes a character beyond U+FFFF as a surrogate pair, which libyaml rejects. This replaces
// each pair in place with YAML's escape. That is safe because valid JSON has backslashes only
// inside strings.
static void join_surrogates(char *text) {
    enum { HALF = 6, JOINED = 10 };
    json_t *json = strcasestr(text, "\\ud") != NULL ? json_loads(text, 0, NULL) : NULL;
    char *to = text;
    if (json == NULL) {
        return;
    }
    json_decref(json);
    for (const char *from = text; *from != '\0';) {
        char digits[JOINED + 1] = "";
        if (strncmp(from, "\\u", 2) == 0) {
            memcpy(digits, from + 2, HALF - 2);
        }
        unsigned long high = strtoul(digits, NULL, 16);
        if (high < 0xd800 || high > 0xdbff) {
            size_t len = from[0] == '\\' ? 2 : 1;
            memmove(to, from, len);
            to += len;
            from += len;
            continue;
        }
        memcpy(digits, from + HALF + 2, HALF - 2);
        unsigned long low = strtoul(digits, NULL, 16);
        snprintf(digits, sizeof digits, "\\U%08x",
                 (unsigned)(0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00)));
        memcpy(to, digits, JOINED);
        to += JOINED;
        from += HALF + HALF;
    }
    *to = '\0';
}

int nl_files_parse(struct nl_files *files, const char *path, char *take_data, size_t len) {
    char *text = NULL;
    int rv = nl_textfile_clean(take_data, len, &text);
    files->schema = files->schema != NULL ? files->schema : file_schema();
    if (set_current_file(files, path) != NL_OK || files->schema == NULL) {
        rv = NL_ENOMEM;
    } else if (rv == NL_EINVAL) {
        nl_yaml_fail(&files->error, 0, "%s", nl_textfile_problem(rv));
    } else if (rv == NL_OK) {
        const struct nl_yaml_handler handler = {files->schema, on_list, on_object, files};
        join_surrogates(text);
        rv = nl_yaml_read(text, &handler, &files->error);
    }
    free(text);
    return rv;
}

static int set_path_error(struct nl_files *files, const char *path, const char *why) {
    return set_current_file(files, path) == NL_OK ? nl_yaml_fail(&files->error, 0, "%s", why)
                                                  : NL_ENOMEM;
}

int nl_files_read_bytes(const char *path, size_t limit, char **ret, size_t *ret_len) {
    if (strcmp(path, "-") != 0) {
        return nl_fs_read(path, limit, ret, ret_len);
    }
    struct nl_buf data;
    char piece[16 << 10];
    int rv = NL_OK;
    nl_buf_init(&data, limit + 1);
    for (size_t n; rv == NL_OK && (n = fread(piece, 1, sizeof piece, stdin)) > 0;) {
        rv = nl_buf_append(&data, piece, n);
    }
    *ret_len = data.len;
    rv = rv != NL_OK ? rv : ferror(stdin) != 0 ? NL_EIO : nl_buf_append(&data, "", 1);
    if (rv != NL_OK) {
        nl_buf_close(&data);
        return rv;
    }
    *ret = (char *)data.data;
    return NL_OK;
}

static int read_file(struct nl_files *files, const char *path) {
    bool is_stdin = strcmp(path, "-") == 0;
    const char *name = is_stdin ? "standard input" : path;
    char *data = NULL;
    size_t len = 0;
    int rv = nl_files_read_bytes(path, FILE_BYTES_MAX, &data, &len);
    if (rv != NL_OK) {
        return set_path_error(
            files, name,
            rv == NL_ETOOBIG ? "the file is larger than 16 MiB; split it" : nl_strerror(rv));
    }
    size_t lists = files->n_lists;
    rv = nl_files_parse(files, name, data, len);
    if (rv == NL_OK && files->n_lists == lists) {
        return record_skipped_file(files, name, "it has no list of objects");
    }
    if (!is_stdin) {
        record_used_file(files, path);  // no warning if a directory scan also skips this file
    }
    return rv;
}

// Filters out ".", ".git" and names that start with "..". The latter are the parent directory and
// Kubernetes' internal copy of a volume's files.
static int may_be_input(const struct dirent *entry) {
    const char *name = entry->d_name;
    return strcmp(name, ".") != 0 && strncmp(name, "..", 2) != 0 && strcmp(name, ".git") != 0;
}

static bool is_yaml(const char *name) {
    const char *dot = strrchr(name, '.');
    return dot != NULL && (strcasecmp(dot, ".yaml") == 0 || strcasecmp(dot, ".yml") == 0);
}

static int read_directory(struct nl_files *files, const char *path, unsigned depth);

// Reads one directory entry. An unreadable entry is an error, because skipping it would make
// --prune remove its objects.
static int read_entry(struct nl_files *files, const char *directory, const char *name,
                      unsigned depth) {
    char *path = NULL;
    struct stat st;
    int rv = NL_OK;
    bool has_slash = directory[strlen(directory) - 1] == '/';
    if (asprintf(&path, "%s%s%s", directory, has_slash ? "" : "/", name) < 0) {
        return NL_ENOMEM;
    }
    if (name[0] == '.') {
        bool holds_input = stat(path, &st) == 0 && (S_ISDIR(st.st_mode) || is_yaml(name));
        rv = holds_input ? record_skipped_file(files, path, "its name starts with a dot") : NL_OK;
    } else if (stat(path, &st) != 0) {
        rv = set_path_error(files, path, strerror(errno));
    } else if (S_ISDIR(st.st_mode)) {
        rv = read_directory(files, path, depth + 1);
    } else if (is_yaml(name)) {
        rv = S_ISREG(st.st_mode) ? read_file(files, path)
                                 : set_path_error(files, path, "not a regular file");
    } else {
        rv = record_skipped_file(files, path, "its name does not end in .yaml or .yml");
    }
    free(path);
    return rv;
}

static int read_directory(struct nl_files *files, const char *path, unsigned depth) {
    struct dirent **entries = NULL;
    if (depth > DEPTH_MAX) {
        return set_path_error(
            files, path,
            "directories are nested more than 16 levels deep; look for a symbolic "
            "link that forms a loop");
    }
    int n = scandir(path, &entries, may_be_input, alphasort);
    int rv = n >= 0 ? NL_OK : set_path_error(files, path, strerror(errno));
    for (int i = 0; i < n; i++) {
        rv = rv == NL_OK ? read_entry(files, path, entries[i]->d_name, depth) : rv;
        free(entries[i]);
    }
    free((void *)entries);
    return rv;
}

int nl_files_read(struct nl_files *files, const char *path) {
    struct stat st;
    size_t before = json_array_size(files->paths);
    if (strcmp(path, "-") == 0 || stat(path, &st) != 0 || !S_ISDIR(st.st_mode)) {
        return read_file(files, path);
    }
    int rv = read_directory(files, path, 0);
    return rv == NL_OK && json_array_size(files->paths) == before
               ? set_path_error(files, path, "the directory has no file named *.yaml or *.yml")
               : rv;
}
