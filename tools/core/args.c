#include "tools/core/args.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/spelling.h"
#include "common/base/text.h"
#include "common/config/config.h"
#include "tools/core/hints.h"

enum { WORD_MAX = 64 };

static void *field(const struct nl_arg_set *set, const struct nl_arg *arg) {
    return (char *)set->options + arg->offset;
}

static int list_add(struct nl_arg_list *list, const char *value) {
    const char **items = realloc(list->items, (list->count + 1) * sizeof *items);
    if (items == NULL) {
        return NL_ENOMEM;
    }
    items[list->count++] = value;
    list->items = items;
    return NL_OK;
}

bool nl_arg_list_any(const struct nl_arg_list *list, bool (*matches)(const char *item)) {
    for (size_t i = 0; i < list->count; i++) {
        if (matches(list->items[i])) {
            return true;
        }
    }
    return false;
}

// "a|b|c" lists the only values; anything else is just a name for --help.
static bool is_choice(const struct nl_arg *arg, const char *value) {
    if (arg->value == NULL || strchr(arg->value, '|') == NULL) {
        return true;
    }
    size_t len = strlen(value);
    for (const char *at = arg->value; at != NULL; at = strchr(at, '|')) {
        at += *at == '|';
        if (len > 0 && strncmp(at, value, len) == 0 && (at[len] == '|' || at[len] == '\0')) {
            return true;
        }
    }
    return false;
}

static int parse_seconds(const char *value, uint64_t *ret_ms) {
    uint64_t seconds = 0;
    if (nl_parse_u64(value, &seconds) != NL_OK) {
        return nl_parse_duration_ms(value, ret_ms);
    }
    if (seconds > UINT64_MAX / 1000) {
        return NL_EINVAL;
    }
    *ret_ms = seconds * 1000;
    return NL_OK;
}

static int set_value(const struct nl_arg_set *set, const struct nl_arg *arg, const char *value) {
    void *to = field(set, arg);
    switch (arg->type) {
        case NL_ARG_BOOL:
            *(bool *)to = true;
            return NL_OK;
        case NL_ARG_STRING:
        case NL_ARG_TEXT:
            if (!is_choice(arg, value)) {
                return NL_EINVAL;
            }
            *(const char **)to = value;
            return NL_OK;
        case NL_ARG_LIST:
            return list_add(to, value);
        case NL_ARG_U64:
            return nl_parse_u64(value, to);
        case NL_ARG_DURATION:
            return nl_parse_duration_ms(value, to);
        case NL_ARG_SECONDS:
            return parse_seconds(value, to);
        case NL_ARG_REFUSED:
            break;
    }
    return NL_EINVAL;
}

uint64_t nl_arg_given(uint64_t value) {
    return value == NL_ARG_NONE ? 0 : value == 0 ? 1 : value;
}

int nl_args_init(const struct nl_arg_set *set) {
    for (const struct nl_arg *arg = set->args; arg->name != NULL; arg++) {
        if (arg->fallback == NULL) {
            continue;
        }
        if (arg->fallback[0] != '\0') {
            int rc = set_value(set, arg, arg->fallback);
            if (rc != NL_OK) {
                return rc;
            }
        } else {
            *(uint64_t *)field(set, arg) = NL_ARG_NONE;
        }
    }
    return NL_OK;
}

void nl_args_close(const struct nl_arg_set *set) {
    for (const struct nl_arg *arg = set->args; arg->name != NULL; arg++) {
        if (arg->type == NL_ARG_LIST) {
            struct nl_arg_list *list = field(set, arg);
            free(list->items);
            *list = (struct nl_arg_list){0};
        }
    }
}

void nl_operands_close(struct nl_operands *operands) {
    free(operands->items);
    free(operands->flags);
    *operands = (struct nl_operands){0};
}

bool nl_args_was_typed(const struct nl_operands *operands, const char *name) {
    for (size_t i = 0; i < operands->n_flags; i++) {
        if (strcmp(operands->flags[i].name, name) == 0) {
            return true;
        }
    }
    return false;
}

const char *nl_args_typed_beside(const struct nl_operands *operands, const char *const *names) {
    for (size_t i = 0; i < operands->n_flags; i++) {
        if (!nl_text_is_listed(operands->flags[i].name, names)) {
            return operands->flags[i].name;
        }
    }
    return NULL;
}

const char *nl_args_nearest(const char *word, const char *const *names) {
    const char *best = NULL;
    size_t best_distance = SIZE_MAX;
    for (; *names != NULL; names++) {
        size_t d = nl_spelling_likeness(word, *names);
        if (d < best_distance) {
            best = *names;
            best_distance = d;
        }
    }
    return best;
}

// Returns the flag that `word` abbreviates or misspells, or NULL. A looser match would suggest an
// unrelated flag, such as --verify for --verbose.
static const char *find_misspelled_flag(const struct nl_arg_set *sets, const char *word) {
    const char *names[NL_ARGS_MAX + 1] = {"help"};
    size_t n = 1;
    for (const struct nl_arg_set *set = sets; set->args != NULL; set++) {
        for (const struct nl_arg *arg = set->args; arg->name != NULL && n < NL_ARGS_MAX; arg++) {
            if (arg->type != NL_ARG_REFUSED) {
                names[n++] = arg->name;
            }
        }
    }
    const char *nearest = nl_args_nearest(word, names);
    if (nearest == NULL) {
        return NULL;
    }
    size_t len = strlen(word), near_len = strlen(nearest);
    bool prefix = strncmp(word, nearest, len < near_len ? len : near_len) == 0;
    return prefix || nl_spelling_distance(word, nearest) <= (len + 2) / 4 ? nearest : NULL;
}

// `dashes` is "-" or "--", as it was typed.
static void unknown_flag(const struct nl_arg_set *sets, const char *dashes, const char *name,
                         size_t len, char *error, size_t error_size) {
    char word[WORD_MAX];
    snprintf(word, sizeof word, "%.*s", (int)(len < sizeof word ? len : sizeof word - 1), name);
    const char *ours = nl_hint_for_flag(sets, word);
    bool letters = dashes[1] == '\0' && len < 3;
    const char *nearest = letters ? NULL : find_misspelled_flag(sets, word);
    if (ours != NULL) {
        snprintf(error, error_size, "unknown flag %s%s; use %s", dashes, word, ours);
    } else if (nearest != NULL) {
        snprintf(error, error_size, "unknown flag %s%s; did you mean --%s?", dashes, word, nearest);
    } else {
        snprintf(error, error_size, "unknown flag %s%s", dashes, word);
    }
}

bool nl_args_spells(const char *typed, size_t typed_len, const char *ours, size_t len) {
    char synonym[WORD_MAX];
    const char *agent = memmem(ours, len, "agent", strlen("agent"));
    if (agent != NULL && typed_len != len) {
        const char *rest = agent + strlen("agent");
        snprintf(synonym, sizeof synonym, "%.*shost%.*s", (int)(agent - ours), ours,
                 (int)(ours + len - rest), rest);
        ours = synonym;
        len = strlen(synonym);
    }
    return typed_len == len && memcmp(typed, ours, len) == 0;
}

static bool matches(const struct nl_arg *arg, const char *name, size_t len, bool is_short) {
    if (is_short) {
        return len == 1 && arg->short_name != '\0' && arg->short_name == *name;
    }
    return nl_args_spells(name, len, arg->name, strlen(arg->name));
}

static const struct nl_arg *find(const struct nl_arg_set **sets, const char *name, size_t len,
                                 bool is_short) {
    for (; (*sets)->args != NULL; (*sets)++) {
        for (const struct nl_arg *arg = (*sets)->args; arg->name != NULL; arg++) {
            if (matches(arg, name, len, is_short)) {
                return arg;
            }
        }
    }
    return NULL;
}

static int bad_value(const struct nl_arg *arg, const char *value, char *error, size_t size) {
    static const char *const WANTED[] = {
        [NL_ARG_STRING] = "one of ",
        [NL_ARG_U64] = "a number",
        [NL_ARG_DURATION] = "a duration like 250ms, 10s, 5m or 2h",
        [NL_ARG_SECONDS] = "seconds, or a duration like 250ms, 10s, 5m",
    };
    const char *choices = arg->type == NL_ARG_STRING ? arg->value : "";
    snprintf(error, size, "invalid value for --%s: '%s'; expected %s%s", arg->name, value,
             WANTED[arg->type], choices);
    return NL_EINVAL;
}

struct words {
    int argc;
    char **argv;
    int at;  // the last one used
    char *error;
    size_t error_size;
    const struct nl_arg_set *own;  // whose flags are noted in `to`; NULL: none are
    struct nl_operands *to;
    struct nl_arg_repeats *repeats;  // or NULL
};

// Numbers are compared by value, so that 60s is the same as 1m. Both texts are valid.
static bool is_same_value(const struct nl_arg *arg, const char *a, const char *b) {
    if (arg->type == NL_ARG_STRING || arg->type == NL_ARG_TEXT) {
        return strcmp(a, b) == 0;
    }
    const struct nl_arg number = {.type = arg->type};
    uint64_t first = 0, second = 0;
    set_value(&(struct nl_arg_set){&number, &first}, &number, a);
    set_value(&(struct nl_arg_set){&number, &second}, &number, b);
    return first == second;
}

static void note_repeat(struct nl_arg_repeats *repeats, const struct nl_arg *arg,
                        const char *value) {
    if (repeats == NULL || value == NULL || arg->type == NL_ARG_LIST) {
        return;
    }
    for (size_t i = 0; i < repeats->count; i++) {
        if (repeats->items[i].arg == arg) {
            repeats->items[i].differs |= !is_same_value(arg, repeats->items[i].value, value);
            return;
        }
    }
    if (repeats->count < NL_ARGS_MAX) {
        repeats->items[repeats->count].arg = arg;
        repeats->items[repeats->count++].value = value;
    }
}

static int note(const struct nl_arg_set *set, const struct nl_arg *arg, const char *value,
                struct words *w) {
    struct nl_operands *to = w->to;
    note_repeat(w->repeats, arg, value);
    if (to == NULL || set != w->own) {
        return NL_OK;
    }
    if ((to->n_flags & (to->n_flags - 1)) == 0) {
        size_t room = to->n_flags == 0 ? 1 : 2 * to->n_flags;
        struct nl_arg_typed *flags = realloc(to->flags, room * sizeof *flags);
        if (flags == NULL) {
            snprintf(w->error, w->error_size, "out of memory");
            return NL_ENOMEM;
        }
        to->flags = flags;
    }
    to->flags[to->n_flags++] = (struct nl_arg_typed){arg->name, value};
    return NL_OK;
}

// attached: what stands in the same word; NULL: the value is the next one.
static int take_value(const struct nl_arg_set *set, const struct nl_arg *arg, const char *attached,
                      struct words *w) {
    if (arg->type == NL_ARG_REFUSED) {
        snprintf(w->error, w->error_size, "--%s: %s", arg->name, arg->help);
        return NL_EINVAL;
    }
    if (arg->type == NL_ARG_BOOL) {
        set_value(set, arg, NULL);
        return note(set, arg, NULL, w);
    }
    if (attached == NULL && (w->at + 1 >= w->argc || strcmp(w->argv[w->at + 1], "--") == 0)) {
        snprintf(w->error, w->error_size, "--%s needs a value: --%s %s", arg->name, arg->name,
                 arg->value != NULL ? arg->value : "VALUE");
        return NL_EINVAL;
    }
    const char *value = attached != NULL ? attached : w->argv[++w->at];
    int rc = set_value(set, arg, value);
    return rc == NL_OK       ? note(set, arg, value, w)
           : rc == NL_EINVAL ? bad_value(arg, value, w->error, w->error_size)
                             : rc;
}

static int reject_flag(const struct nl_arg_set *sets, struct words *w) {
    const char *text = w->argv[w->at], *dashes = text[1] == '-' ? "--" : "-";
    const char *name = text + strlen(dashes);
    unknown_flag(sets, dashes, name, strcspn(name, "="), w->error, w->error_size);
    if (w->to != NULL) {
        w->to->unknown_flag = true;
    }
    return NL_EINVAL;
}

// "-n 7", "-n7", "-f", "-fn7".
static int parse_letters(const struct nl_arg_set *sets, struct words *w) {
    const char *text = w->argv[w->at];
    int rc = NL_OK;
    for (const char *letter = text + 1; rc == NL_OK && *letter != '\0'; letter++) {
        const struct nl_arg_set *set = sets;
        const struct nl_arg *arg = find(&set, letter, 1, true);
        if (arg == NULL) {
            return reject_flag(sets, w);
        }
        rc = take_value(set, arg, letter[1] != '\0' ? letter + 1 : NULL, w);
        if (arg->type != NL_ARG_BOOL) {
            break;
        }
    }
    return rc;
}

// Takes the flag at w->at and its value.
static int parse_flag(const struct nl_arg_set *sets, struct words *w) {
    const char *name = w->argv[w->at] + 2, *equals = strchr(name, '=');
    size_t len = equals != NULL ? (size_t)(equals - name) : strlen(name);
    if (name[-1] != '-') {
        return parse_letters(sets, w);
    }
    const struct nl_arg_set *set = sets;
    const struct nl_arg *arg = find(&set, name, len, false);
    if (arg == NULL) {
        return reject_flag(sets, w);
    }
    if (arg->type == NL_ARG_BOOL && equals != NULL) {
        snprintf(w->error, w->error_size, "--%s takes no value", arg->name);
        return NL_EINVAL;
    }
    return take_value(set, arg, equals != NULL ? equals + 1 : NULL, w);
}

static bool is_flag(const char *text) {
    return text[0] == '-' && text[1] != '\0' && strcmp(text, "--") != 0;
}

int nl_args_parse(const struct nl_arg_set *sets, int argc, char **argv, struct nl_operands *ret,
                  struct nl_arg_repeats *repeats, char *error, size_t error_size) {
    *ret = (struct nl_operands){.items = calloc((size_t)argc + 1, sizeof(char *))};
    if (ret->items == NULL) {
        snprintf(error, error_size, "out of memory");
        return NL_ENOMEM;
    }
    struct words w = {.argc = argc,
                      .argv = argv,
                      .error = error,
                      .error_size = error_size,
                      .own = sets,
                      .to = ret,
                      .repeats = repeats};
    for (; w.at < argc; w.at++) {
        if (strcmp(argv[w.at], "--") == 0) {
            ret->command = argv + w.at + 1;
            ret->n_command = (size_t)(argc - w.at - 1);
            return NL_OK;
        }
        if (!is_flag(argv[w.at])) {
            ret->items[ret->count++] = argv[w.at];
            continue;
        }
        int rc = parse_flag(sets, &w);
        if (rc != NL_OK) {
            return rc;
        }
    }
    return NL_OK;
}

int nl_args_parse_leading(const struct nl_arg_set *sets, int argc, char **argv, int *ret_index,
                          struct nl_arg_repeats *repeats, char *error, size_t error_size) {
    struct words w = {
        .argc = argc, .argv = argv, .error = error, .error_size = error_size, .repeats = repeats};
    for (; w.at < argc && is_flag(argv[w.at]); w.at++) {
        int rc = parse_flag(sets, &w);
        if (rc != NL_OK) {
            return rc;
        }
    }
    *ret_index = w.at;
    return NL_OK;
}

const struct nl_arg *nl_args_find(const struct nl_arg *args, const char *name) {
    for (; args != NULL && args->name != NULL; args++) {
        if (strcmp(args->name, name) == 0) {
            return args;
        }
    }
    return NULL;
}
