#include "agent/link/labels.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"

#define BLANKS " \t"
#define KEY_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._:-"

struct pair {
    const char *key, *value;
    size_t key_len, value_len;
};

// Reads KEY=VALUE or KEY="VALUE" and the separators after it. Returns the rest of the text, or NULL
// if the text does not start with exactly one pair.
static const char *read_pair(const char *text, const char *separators, struct pair *ret) {
    *ret = (struct pair){.key = text, .key_len = strspn(text, KEY_CHARACTERS)};
    if (ret->key_len == 0 || *text == '-' || *text == '.' || text[ret->key_len] != '=') {
        return NULL;
    }
    const char *value = text + ret->key_len + 1;
    const char *close = *value == '"' || *value == '\'' ? strchr(value + 1, *value) : NULL;
    const char *end = close != NULL ? close + 1 : value + strcspn(value, separators);
    ret->value = close != NULL ? value + 1 : value;
    ret->value_len = (size_t)((close != NULL ? close : end) - ret->value);
    while (close == NULL && ret->value_len > 0 && strchr(BLANKS, value[ret->value_len - 1])) {
        ret->value_len--;
    }
    size_t gap = strspn(end, BLANKS ";");
    bool separated = end[gap] == '\0' || strcspn(end, separators) < gap;
    bool nested = close == NULL && memchr(value, '=', ret->value_len) != NULL;
    return separated && !nested ? end + gap : NULL;
}

// Returns the set of separators that divides the whole text into KEY=VALUE pairs, or NULL.
static const char *find_separators(const char *text) {
    static const char *const CHOICES[] = {BLANKS ";", ";"};
    for (size_t i = 0; i < sizeof CHOICES / sizeof CHOICES[0]; i++) {
        struct pair pair;
        const char *rest = text;
        while (rest != NULL && *rest != '\0') {
            rest = read_pair(rest, CHOICES[i], &pair);
        }
        if (rest != NULL) {
            return CHOICES[i];
        }
    }
    return NULL;
}

static int append_label(struct nl_config_list *list, char *take_item) {
    char **items =
        take_item != NULL ? realloc(list->items, (list->count + 1) * sizeof *items) : NULL;
    if (items == NULL) {
        free(take_item);
        return NL_ENOMEM;
    }
    list->items = items;
    list->items[list->count++] = take_item;
    return NL_OK;
}

static int append_label_pairs(struct nl_config_list *list, const char *text,
                              const char *separators) {
    int rv = NL_OK;
    while (rv == NL_OK && text != NULL && *text != '\0') {
        struct pair pair;
        char *item = NULL;
        text = read_pair(text, separators, &pair);
        rv = asprintf(&item, "%.*s=%.*s", (int)pair.key_len, pair.key, (int)pair.value_len,
                      pair.value) < 0
                 ? NL_ENOMEM
                 : append_label(list, item);
    }
    return rv;
}

static bool resembles_list(const char *text) {
    return strchr(text, ';') != NULL || strchr(text + strcspn(text, BLANKS), '=') != NULL;
}

int nl_link_labels_split(struct nl_config_list *labels, size_t *ret_doubtful) {
    struct nl_config_list split = {0};
    size_t doubtful = 0;
    int rv = NL_OK;
    for (size_t i = 0; rv == NL_OK && i < labels->count; i++) {
        const char *text = labels->items[i], *separators = find_separators(text);
        rv = separators != NULL ? append_label_pairs(&split, text, separators)
                                : append_label(&split, strdup(text));
        if (rv == NL_OK && separators == NULL && resembles_list(text)) {
            doubtful = split.count;
        }
    }
    struct nl_config_list unused = rv == NL_OK ? *labels : split;
    for (size_t i = 0; i < unused.count; i++) {
        free(unused.items[i]);
    }
    free(unused.items);
    if (rv == NL_OK) {
        *labels = split;
        *ret_doubtful = doubtful;
    }
    return rv;
}
