#include "common/config/config.h"

#include <ctype.h>
#include <inttypes.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/spelling.h"
#include "common/base/text.h"
#include "common/config/command.h"
#include "common/config/textfile.h"

enum { FILE_LEN_MAX = 1024 * 1024, KEY_SIZE = 64 };

// nl_config_origins.lines: of the file, or one of these. Defaults are not given.
#define NOT_GIVEN 0u
#define BY_FLAG UINT_MAX
#define BY_ENVIRONMENT (UINT_MAX - 1)

// One run of nl_config_load.
struct loader {
    const struct nl_config_key *keys;
    char *target;
    struct nl_config_error *error;
    bool *seen;                         // per key: given by the source being read
    struct nl_config_origins *origins;  // or NULL
    unsigned line;                      // for it, of what is being read
    struct loader *command;             // for a subcommand's own flags; or NULL
    const char **operand;               // see nl_config_command
    bool may_hold_secrets;              // the source being read is a file or the environment
};

__attribute__((format(printf, 3, 4))) static int fail(struct loader *l, const char *where,
                                                      const char *fmt, ...) {
    size_t size = sizeof l->error->text;
    int n = snprintf(l->error->text, size, "%s: ", where);
    va_list args;
    va_start(args, fmt);
    if (n > 0 && (size_t)n < size) {
        nl_text_vformat(l->error->text + n, size - (size_t)n, fmt, args);
    }
    va_end(args);
    return NL_EINVAL;
}

// Quotes the value only if it comes from the command line.
static int fail_value(struct loader *l, const char *where, const struct nl_config_key *key,
                      const char *text, const char *problem, const char *detail) {
    if (l->may_hold_secrets) {
        return fail(l, where, "%s: the value %s %s", key->key, problem, detail);
    }
    return fail(l, where, "%s: '%s' %s %s", key->key, text, problem, detail);
}

// ---- values ----------------------------------------------------------------

void nl_config_list_close(struct nl_config_list *list) {
    for (size_t i = 0; i < list->count; i++) {
        free(list->items[i]);
    }
    free(list->items);
    *list = (struct nl_config_list){0};
}

static size_t trimmed_len(const char *at, size_t len) {
    while (len > 0 && isblank((unsigned char)at[len - 1])) {
        len--;
    }
    return len;
}

int nl_config_list_add(struct nl_config_list *list, char *take_item) {
    char **items = NULL;
    if (take_item != NULL) {
        items = realloc(list->items, (list->count + 1) * sizeof *items);
    }
    if (items == NULL) {
        free(take_item);
        return NL_ENOMEM;
    }
    list->items = items;
    list->items[list->count++] = take_item;
    return NL_OK;
}

// Length of the value between quotes that begin and end the text; *at moves behind the first one.
static size_t unquoted(const char **at, size_t len) {
    const char *text = *at;
    if (len >= 2 && (text[0] == '"' || text[0] == '\'') && text[len - 1] == text[0] &&
        memchr(text + 1, text[0], len - 2) == NULL) {
        (*at)++;
        return len - 2;
    }
    return len;
}

// An empty text is the empty list, and a comma may stand at the end; an empty element between
// commas is an error.
static int list_append(struct nl_config_list *list, const char *text, bool words) {
    const char *separators = words ? ", \t" : ",";
    const char *at = text + strspn(text, " \t");
    while (*at != '\0') {
        size_t len = strcspn(at, separators);
        const char *from = at;
        at += len;
        len = unquoted(&from, trimmed_len(from, len));
        if (len == 0) {
            return NL_EINVAL;
        }
        int rv = nl_config_list_add(list, strndup(from, len));
        if (rv != NL_OK) {
            return rv;
        }
        at += strspn(at, " \t");
        at += *at == ',';
        at += strspn(at, " \t");
    }
    return NL_OK;
}

static const char *expected(enum nl_config_type type) {
    switch (type) {
        case NL_CONFIG_BOOL:
            return "true or false";
        case NL_CONFIG_U64:
            return "a whole number";
        case NL_CONFIG_DURATION:
            return "a duration such as 250ms, 30s, 5m, 1h30m, 2d";
        case NL_CONFIG_SIZE:
            return "a size such as 4096, 64K, 1MiB, 2GB";
        case NL_CONFIG_LIST:
            return "a list separated by commas, without empty elements";
        case NL_CONFIG_STRING:
            return "text";
    }
    return "text";
}

static int set_number(struct loader *l, const struct nl_config_key *key, const char *where,
                      const char *text) {
    uint64_t v = 0;
    int rv = key->type == NL_CONFIG_U64        ? nl_parse_u64(text, &v)
             : key->type == NL_CONFIG_DURATION ? nl_parse_duration_ms(text, &v)
                                               : nl_parse_size(text, &v);
    if (rv != NL_OK) {
        return fail_value(l, where, key, text, "is not", expected(key->type));
    }
    const char *unit = key->type == NL_CONFIG_DURATION ? "ms"
                       : key->type == NL_CONFIG_SIZE   ? " bytes"
                                                       : "";
    char limit[32];
    if (v < key->min) {
        snprintf(limit, sizeof limit, "%" PRIu64 "%s", key->min, unit);
        return fail_value(l, where, key, text, "is too small; give at least", limit);
    }
    if (key->max != 0 && v > key->max) {
        snprintf(limit, sizeof limit, "%" PRIu64 "%s", key->max, unit);
        return fail_value(l, where, key, text, "is too large; give at most", limit);
    }
    *(uint64_t *)(void *)(l->target + key->offset) = v;
    return NL_OK;
}

static int set_string(struct loader *l, const struct nl_config_key *key, const char *where,
                      const char *text) {
    char **field = (char **)(void *)(l->target + key->offset);
    char *copy = strdup(text);
    if (copy == NULL) {
        return fail(l, where, "%s: out of memory", key->key);
    }
    free(*field);
    *field = copy;
    return NL_OK;
}

// A list given twice by one source (flags) grows; a later source replaces it. The key's `min` is
// the least number of elements.
static int set_list(struct loader *l, const struct nl_config_key *key, const char *where,
                    const char *text, bool grow) {
    struct nl_config_list *list = (struct nl_config_list *)(void *)(l->target + key->offset);
    if (!grow) {
        nl_config_list_close(list);
    }
    const char *from = text;
    size_t len = unquoted(&from, strlen(text));  // quotes around the whole list
    char *items = strndup(from, len);
    int rv = items != NULL ? list_append(list, items, key->words) : NL_ENOMEM;
    free(items);
    if (rv == NL_ENOMEM) {
        return fail(l, where, "%s: out of memory", key->key);
    }
    return rv == NL_OK && list->count >= key->min
               ? rv
               : fail_value(l, where, key, text, "is not", expected(key->type));
}

static int set_text(struct loader *l, const struct nl_config_key *key, const char *where,
                    const char *text) {
    bool again = l->seen[key - l->keys];
    l->seen[key - l->keys] = true;
    if (l->origins != NULL) {
        l->origins->lines[key - l->keys] = l->line;
    }
    switch (key->type) {
        case NL_CONFIG_STRING:
            return set_string(l, key, where, text);
        case NL_CONFIG_LIST:
            return set_list(l, key, where, text, again);
        case NL_CONFIG_BOOL:
            if (nl_parse_bool(text, (bool *)(void *)(l->target + key->offset)) != NL_OK) {
                return fail_value(l, where, key, text, "is not", expected(key->type));
            }
            return NL_OK;
        case NL_CONFIG_U64:
        case NL_CONFIG_DURATION:
        case NL_CONFIG_SIZE:
            return set_number(l, key, where, text);
    }
    return fail(l, where, "%s: this setting has an unknown type", key->key);
}

static int set_value(struct loader *l, const struct nl_config_key *key, const char *where,
                     const char *text) {
    if (nl_text_utf8_ok(text, strlen(text))) {
        return set_text(l, key, where, text);
    }
    if (!key->for_people) {
        return fail(l, where, "%s: the value is not UTF-8", key->key);
    }
    char *mended = strdup(text);
    if (mended == NULL) {
        return fail(l, where, "%s: out of memory", key->key);
    }
    nl_text_utf8_mend(mended);
    int rv = set_text(l, key, where, mended);
    free(mended);
    return rv;
}

static const struct nl_config_key *find_key(const struct nl_config_key *keys, const char *name,
                                            size_t len) {
    for (; keys->key != NULL; keys++) {
        if (strlen(keys->key) == len && memcmp(keys->key, name, len) == 0) {
            return keys;
        }
    }
    return NULL;
}

static size_t count_keys(const struct nl_config_key *keys) {
    size_t n = 0;
    while (keys[n].key != NULL) {
        n++;
    }
    return n;
}

// ---- sources ---------------------------------------------------------------

static int load_defaults(struct loader *l) {
    for (const struct nl_config_key *key = l->keys; key->key != NULL; key++) {
        if (key->fallback != NULL) {
            int rv = set_value(l, key, "default", key->fallback);
            if (rv != NL_OK) {
                return rv;
            }
        }
    }
    return NL_OK;
}

// Cuts the comment and the blanks around; a '#' inside a word or a quoted value is no comment.
static char *strip(char *line) {
    char before = '\0';  // the last character that was not a blank
    for (char *p = line; *p != '\0'; before = isblank((unsigned char)*p) ? before : *p, p++) {
        bool opens = (*p == '"' || *p == '\'') && (before == '=' || before == ',');
        char *close = opens ? strchr(p + 1, *p) : NULL;
        if (close != NULL && strchr(" \t,;", close[1]) != NULL) {
            p = close;
        } else if (*p == '#' && (p == line || isblank((unsigned char)p[-1]))) {
            *p = '\0';
            break;
        }
    }
    line += strspn(line, " \t");
    size_t len = strlen(line);
    while (len > 0 && isspace((unsigned char)line[len - 1])) {
        line[--len] = '\0';
    }
    return line;
}

// A value of a file or the environment, where quotes are no part of it.
static int set_quoted(struct loader *l, const struct nl_config_key *key, const char *where,
                      const char *text) {
    const char *from = text;
    size_t len = key->type == NL_CONFIG_LIST ? strlen(text) : unquoted(&from, strlen(text));
    if (len == 0 && key->type == NL_CONFIG_STRING) {
        return NL_OK;  // "key =": as if it weren't there
    }
    if (from == text) {
        return set_value(l, key, where, text);
    }
    if (key->keeps_data && access(text, F_OK) == 0) {
        if (l->origins != NULL) {
            snprintf(l->origins->note, sizeof l->origins->note,
                     "%s: %s: using the existing directory whose name includes the quotes, because "
                     "it holds data; rename it to the name without quotes",
                     where, key->key);
        }
        return set_value(l, key, where, text);
    }
    char *value = strndup(from, len);
    int rv = value != NULL ? set_value(l, key, where, value) : NL_ENOMEM;
    free(value);
    return rv == NL_ENOMEM ? fail(l, where, "%s: out of memory", key->key) : rv;
}

// Returns the key that `name` misspells, or NULL. A name that is so similar to a key is no secret.
static const struct nl_config_key *find_misspelled_key(const struct nl_config_key *keys,
                                                       const char *name, size_t len) {
    char word[KEY_SIZE] = "";
    if (len >= sizeof word) {
        return NULL;
    }
    for (size_t i = 0; i < len; i++) {
        word[i] = (char)(name[i] == '_' ? '-' : tolower((unsigned char)name[i]));
    }
    const struct nl_config_key *nearest = NULL;
    size_t least = len < 6 ? 2 : 3;
    for (; keys->key != NULL; keys++) {
        size_t distance = nl_spelling_distance(word, keys->key);
        if (distance < least) {
            nearest = keys;
            least = distance;
        }
    }
    return nearest;
}

// Explains a line that does not start with "KEY =". `name_len` is 0 if no name precedes an '='.
static int fail_line(struct loader *l, const char *where, const char *line, size_t name_len) {
    const struct nl_config_key *key = find_misspelled_key(l->keys, line, name_len);
    if (name_len > 0 && key != NULL) {
        return fail(l, where, "%.*s: no such setting; did you mean %s?", (int)name_len, line,
                    key->key);
    }
    key = find_key(l->keys, line, strcspn(line, ": \t"));
    if (key != NULL) {
        return fail(l, where, "%s: the line is not of the form key = value", key->key);
    }
    if (l->may_hold_secrets) {
        return fail(l, where, "%s",
                    name_len > 0 ? "no such setting; see --help"
                                 : "the line is not of the form key = value");
    }
    if (name_len > 0) {
        return fail(l, where, "%.*s: no such setting; see --help", (int)name_len, line);
    }
    return fail(l, where, "'%s' is not of the form key = value", line);
}

static int load_line(struct loader *l, const char *where, char *line) {
    line = strip(line);
    if (line[0] == '\0') {
        return NL_OK;
    }
    char *equals = strchr(line, '=');
    if (equals == NULL) {
        return fail_line(l, where, line, 0);
    }
    size_t name_len = trimmed_len(line, (size_t)(equals - line));
    const struct nl_config_key *key = find_key(l->keys, line, name_len);
    if (key == NULL) {
        return fail_line(l, where, line, name_len);
    }
    if (l->seen[key - l->keys]) {
        return fail(l, where, "%s: given twice; remove one", key->key);
    }
    return set_quoted(l, key, where, equals + 1 + strspn(equals + 1, " \t"));
}

// `numbered` adds the line number to `source` in messages. Overwrites `text`.
static int load_lines(struct loader *l, const char *source, bool numbered, char *text) {
    int rv = NL_OK;
    unsigned number = 0;
    for (char *line = strsep(&text, "\n"); rv == NL_OK && line != NULL;
         line = strsep(&text, "\n")) {
        char where[300];
        nl_text_format(where, sizeof where, "%.280s:%u", source, ++number);
        l->line = number;
        rv = load_line(l, numbered ? where : source, line);
    }
    return rv;
}

static int load_file(struct loader *l, const char *path) {
    char *text = NULL;
    int rv = nl_textfile_read(path, FILE_LEN_MAX, &text);
    if (rv != NL_OK) {
        return fail(l, path, "can't read the file: %s", nl_textfile_problem(rv));
    }
    rv = load_lines(l, path, true, text);
    free(text);
    return rv;
}

// What the names of all settings in the environment begin with, up to a '_'.
static size_t common_prefix(const struct nl_config_key *keys, const char **ret_name) {
    size_t len = 0;
    *ret_name = NULL;
    for (; keys->key != NULL; keys++) {
        if (keys->env == NULL) {
            continue;
        }
        if (*ret_name == NULL) {
            *ret_name = keys->env;
            len = strlen(keys->env);
        }
        while (len > 0 && (strncmp(keys->env, *ret_name, len) != 0 || keys->env[len - 1] != '_')) {
            len--;
        }
    }
    return len;
}

static bool in_environment(const struct nl_config_key *keys, const char *name, size_t len) {
    for (; keys->key != NULL; keys++) {
        if (keys->env != NULL && strlen(keys->env) == len && memcmp(keys->env, name, len) == 0) {
            return true;
        }
    }
    return false;
}

// A name that looks like a setting and is none is no error: others may use it. It is said.
static void note_unknown_names(struct loader *l) {
    const char *first;
    size_t prefix = common_prefix(l->keys, &first);
    for (char **at = environ; prefix > 0 && l->origins != NULL && *at != NULL; at++) {
        size_t len = strcspn(*at, "=");
        bool ours = len > prefix && memcmp(*at, first, prefix) == 0;
        if (ours && !in_environment(l->keys, *at, len) &&
            strncmp(*at + prefix, "CONFIG=", 7) != 0 && l->origins->note[0] == '\0') {
            snprintf(l->origins->note, sizeof l->origins->note,
                     "%.*s in the environment is not a setting and is ignored; see --help",
                     (int)(len < 100 ? len : 100), *at);
        }
    }
}

static int load_environment(struct loader *l) {
    l->line = BY_ENVIRONMENT;
    for (const struct nl_config_key *key = l->keys; key->key != NULL; key++) {
        const char *text = key->env != NULL ? getenv(key->env) : NULL;
        if (text != NULL && text[0] != '\0') {
            int rv = set_quoted(l, key, key->env, text);
            if (rv != NL_OK) {
                return rv;
            }
        }
    }
    note_unknown_names(l);
    return NL_OK;
}

static const struct nl_config_key *find_short(const struct nl_config_key *keys, char flag) {
    for (; keys->key != NULL; keys++) {
        if (keys->short_flag != '\0' && keys->short_flag == flag) {
            return keys;
        }
    }
    return NULL;
}

// --config names the file and was read by nl_config_file_arg: skipped here unless the
// table has a key of that name.
static bool is_config_flag(const char *name, size_t len) {
    return len == 6 && memcmp(name, "config", 6) == 0;
}

// One flag at argv[i]. *ret_used: how many arguments it took.
// NOLINTNEXTLINE(misc-no-recursion): a subcommand has no subcommand
static int load_flag(struct loader *l, int i, int argc, char **argv, int *ret_used) {
    const char *arg = argv[i];
    bool is_long = arg[1] == '-';
    const char *name = is_long ? arg + 2 : arg + 1;
    const char *equals = is_long ? strchr(name, '=') : NULL;
    size_t len = equals != NULL ? (size_t)(equals - name) : strlen(name);
    const struct nl_config_key *key = NULL;
    if (is_long) {
        key = find_key(l->keys, name, len);
    } else if (len == 1) {
        key = find_short(l->keys, name[0]);
    }
    bool skip = key == NULL && is_long && is_config_flag(name, len);
    if (key == NULL && !skip) {
        return l->command != NULL ? load_flag(l->command, i, argc, argv, ret_used)
                                  : fail(l, arg, "no such flag; see --help");
    }
    if (key != NULL && key->file_only) {
        return fail(l, arg, "this setting can be given only in the file or the environment");
    }
    const char *value = equals != NULL ? equals + 1 : NULL;
    *ret_used = 1;
    if (value == NULL && key != NULL && key->type == NL_CONFIG_BOOL) {
        value = "true";
    }
    if (value == NULL) {
        if (i + 1 >= argc) {
            return fail(l, arg, "a value is missing after the flag");
        }
        value = argv[i + 1];
        *ret_used = 2;
    }
    return skip ? NL_OK : set_value(l, key, "command line", value);
}

static int load_flags(struct loader *l, int argc, char **argv, int *ret_argi) {
    int i = 1;
    l->line = BY_FLAG;
    while (i < argc) {
        if (argv[i][0] != '-' || argv[i][1] == '\0') {
            if (l->operand == NULL || *l->operand != NULL) {
                break;
            }
            *l->operand = argv[i++];
            continue;
        }
        if (strcmp(argv[i], "--") == 0) {
            i++;
            break;
        }
        int used = 0;
        int rv = load_flag(l, i, argc, argv, &used);
        if (rv != NL_OK) {
            return rv;
        }
        i += used;
    }
    if (ret_argi != NULL) {
        *ret_argi = i;
    }
    return NL_OK;
}

// ---- where values came from --------------------------------------------------

static int origins_init(struct nl_config_origins *origins, const struct nl_config_key *keys,
                        size_t count, const char *file) {
    *origins =
        (struct nl_config_origins){.keys = keys, .lines = calloc(count + 1, sizeof(unsigned))};
    origins->file = file != NULL ? strdup(file) : NULL;
    return origins->lines == NULL || (file != NULL && origins->file == NULL) ? NL_ENOMEM : NL_OK;
}

void nl_config_origins_close(struct nl_config_origins *origins) {
    free(origins->file);
    free(origins->lines);
    *origins = (struct nl_config_origins){0};
}

bool nl_config_is_given(const struct nl_config_origins *origins, const char *key) {
    if (origins->lines == NULL) {
        return false;
    }
    const struct nl_config_key *k = find_key(origins->keys, key, strlen(key));
    return k != NULL && origins->lines[k - origins->keys] != NOT_GIVEN;
}

static void where_given(const struct nl_config_origins *from, const char *key, char *out,
                        size_t size) {
    const struct nl_config_key *k =
        from->lines != NULL ? find_key(from->keys, key, strlen(key)) : NULL;
    unsigned line = k != NULL ? from->lines[k - from->keys] : NOT_GIVEN;
    if (line == BY_FLAG) {
        snprintf(out, size, "command line: ");
    } else if (line == BY_ENVIRONMENT) {
        snprintf(out, size, "%s: ", k->env);
    } else if (from->file == NULL) {
        out[0] = '\0';
    } else if (line == NOT_GIVEN) {
        nl_text_format(out, size, "%.200s: ", from->file);
    } else {
        nl_text_format(out, size, "%.200s:%u: ", from->file, line);
    }
}

const char *nl_config_place(const struct nl_config_origins *origins, const char *key,
                            char out[NL_CONFIG_PLACE_SIZE]) {
    char where[256];
    where_given(origins, key, where, sizeof where);
    nl_text_format(out, NL_CONFIG_PLACE_SIZE, "%s%s", where, key);
    return out;
}

int nl_config_refuse(const struct nl_config_origins *origins, struct nl_config_error *error,
                     const char *key, const char *fmt, ...) {
    char place[NL_CONFIG_PLACE_SIZE];
    size_t size = sizeof error->text;
    int n = snprintf(error->text, size, "%s: ", nl_config_place(origins, key, place));
    va_list args;
    va_start(args, fmt);
    if (n > 0 && (size_t)n < size) {
        nl_text_vformat(error->text + n, size - (size_t)n, fmt, args);
    }
    va_end(args);
    return NL_EINVAL;
}

// ---- all -----------------------------------------------------------------------

int nl_config_load(const struct nl_config_key *keys, void *target, const char *file, int argc,
                   char **argv, int *ret_argi, struct nl_config_origins *ret_origins,
                   struct nl_config_error *error) {
    return nl_config_load_command(NULL, keys, target, file, argc, argv, ret_argi, ret_origins,
                                  error);
}

int nl_config_load_command(const struct nl_config_command *command,
                           const struct nl_config_key *keys, void *target, const char *file,
                           int argc, char **argv, int *ret_argi,
                           struct nl_config_origins *ret_origins, struct nl_config_error *error) {
    size_t count = count_keys(keys);
    struct loader l = {.keys = keys, .target = target, .error = error, .origins = ret_origins};
    struct loader own = {.error = error};
    error->text[0] = '\0';
    l.seen = calloc(count + 1 + (command != NULL ? count_keys(command->keys) : 0), sizeof *l.seen);
    if (l.seen == NULL ||
        (ret_origins != NULL && origins_init(ret_origins, keys, count, file) != NL_OK)) {
        free(l.seen);
        return fail(&l, "settings", "out of memory");
    }
    if (command != NULL) {
        own.keys = command->keys;
        own.target = command->target;
        own.seen = l.seen + count;
        l.command = &own;
        l.operand = command->operand;
    }
    int rv = load_defaults(&l);
    memset(l.seen, 0, count * sizeof *l.seen);
    l.may_hold_secrets = true;
    if (rv == NL_OK && file != NULL) {
        rv = load_file(&l, file);
    }
    memset(l.seen, 0, count * sizeof *l.seen);
    if (rv == NL_OK) {
        rv = load_environment(&l);
    }
    memset(l.seen, 0, count * sizeof *l.seen);
    l.may_hold_secrets = false;
    if (rv == NL_OK) {
        rv = load_flags(&l, argc, argv, ret_argi);
    }
    free(l.seen);
    return rv;
}

int nl_config_load_text(const struct nl_config_key *keys, void *target, const char *text,
                        const char *source, struct nl_config_origins *ret_origins,
                        struct nl_config_error *error) {
    size_t count = count_keys(keys);
    struct loader l = {.keys = keys, .target = target, .error = error, .origins = ret_origins};
    char *copy = strdup(text);
    l.seen = calloc(count + 1, sizeof *l.seen);
    int rv = origins_init(ret_origins, keys, count, NULL) == NL_OK && l.seen != NULL && copy != NULL
                 ? load_defaults(&l)
                 : fail(&l, source, "out of memory");
    if (rv == NL_OK && l.seen != NULL) {
        memset(l.seen, 0, count * sizeof *l.seen);
        rv = load_lines(&l, source, false, copy);
    }
    free(l.seen);
    free(copy);
    return rv;
}

const char *nl_config_file_arg(int argc, char **argv, const char *env) {
    for (int i = 1; i < argc && strcmp(argv[i], "--") != 0; i++) {
        if (strcmp(argv[i], "--config") == 0 && i + 1 < argc) {
            return argv[i + 1];
        }
        if (strncmp(argv[i], "--config=", 9) == 0) {
            return argv[i] + 9;
        }
    }
    const char *text = env != NULL ? getenv(env) : NULL;
    return text != NULL && text[0] != '\0' ? text : NULL;
}

void nl_config_close(const struct nl_config_key *keys, void *target) {
    for (; keys->key != NULL; keys++) {
        char *field = (char *)target + keys->offset;
        if (keys->type == NL_CONFIG_STRING) {
            free(*(char **)(void *)field);
            *(char **)(void *)field = NULL;
        } else if (keys->type == NL_CONFIG_LIST) {
            nl_config_list_close((struct nl_config_list *)(void *)field);
        }
    }
}

bool nl_config_asks_for_help(const char *argument) {
    return strcmp(argument, "--help") == 0 || strcmp(argument, "-h") == 0;
}

bool nl_config_any_asks_for_help(int argc, char **argv) {
    while (argc > 1 && !nl_config_asks_for_help(argv[argc - 1])) {
        argc--;
    }
    return argc > 1;
}

static bool text_equal(const char *a, const char *b) {
    return a == NULL || b == NULL ? a == b : strcmp(a, b) == 0;
}

static bool list_equal(const struct nl_config_list *a, const struct nl_config_list *b) {
    bool equal = a->count == b->count;
    for (size_t i = 0; equal && i < a->count; i++) {
        equal = strcmp(a->items[i], b->items[i]) == 0;
    }
    return equal;
}

bool nl_config_value_equal(enum nl_config_type type, const void *a, const void *b) {
    switch (type) {
        case NL_CONFIG_STRING:
            return text_equal(*(char *const *)a, *(char *const *)b);
        case NL_CONFIG_LIST:
            return list_equal(a, b);
        case NL_CONFIG_BOOL:
            return *(const bool *)a == *(const bool *)b;
        case NL_CONFIG_U64:
        case NL_CONFIG_DURATION:
        case NL_CONFIG_SIZE:
            return *(const uint64_t *)a == *(const uint64_t *)b;
    }
    return true;
}
