#include "common/proto/labels.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"

static int parse_label(const char *text, size_t len, Nodelink__V1__Label *label, char **storage) {
    const char *equals = memchr(text, '=', len);
    if (equals == NULL || equals == text) {
        return NL_EINVAL;
    }
    *storage = strndup(text, len);
    if (*storage == NULL) {
        return NL_ENOMEM;
    }
    nl_text_utf8_mend(*storage);
    nodelink__v1__label__init(label);
    (*storage)[equals - text] = '\0';
    label->key = *storage;
    label->value = *storage + (equals - text) + 1;
    return NL_OK;
}

static int allocate_labels(struct nl_labels *labels, size_t n) {
    *labels = (struct nl_labels){.list = calloc(n + 1, sizeof *labels->list),
                                 .pointers = calloc(n + 1, sizeof *labels->pointers),
                                 .storage = calloc(n + 1, sizeof *labels->storage)};
    bool made = labels->list != NULL && labels->pointers != NULL && labels->storage != NULL;
    return made ? NL_OK : NL_ENOMEM;
}

static int add_label(struct nl_labels *labels, const char *text, size_t len) {
    size_t i = labels->count;
    int rv = parse_label(text, len, &labels->list[i], &labels->storage[i]);
    if (rv == NL_OK) {
        labels->pointers[i] = &labels->list[i];
        labels->count++;
    }
    return rv;
}

int nl_labels_parse(const char *const *texts, size_t n, struct nl_labels *ret,
                    const char **ret_bad) {
    int rv = allocate_labels(ret, n);
    for (size_t i = 0; rv == NL_OK && i < n; i++) {
        *ret_bad = texts[i];
        rv = add_label(ret, texts[i], strlen(texts[i]));
    }
    return rv;
}

int nl_labels_parse_lists(const char *const *texts, size_t n, struct nl_labels *ret,
                          const char **ret_bad) {
    size_t most = n;
    for (size_t i = 0; i < n; i++) {
        for (const char *comma = texts[i]; (comma = strchr(comma, ',')) != NULL; comma++) {
            most++;
        }
    }
    int rv = allocate_labels(ret, most);
    for (size_t i = 0; rv == NL_OK && i < n; i++) {
        const char *at = texts[i];
        *ret_bad = texts[i];
        for (bool more = true; rv == NL_OK && more; at++) {
            size_t len = strcspn(at, ",");
            rv = add_label(ret, at, len);
            at += len;
            more = *at == ',';
        }
    }
    return rv;
}

void nl_labels_close(struct nl_labels *labels) {
    for (size_t i = 0; i < labels->count; i++) {
        free(labels->storage[i]);
    }
    free(labels->storage);
    free(labels->pointers);
    free(labels->list);
    *labels = (struct nl_labels){0};
}

bool nl_labels_are(const struct nl_labels *labels, const char *const *texts, size_t n) {
    bool same = n == labels->count;
    for (size_t i = 0; same && i < n; i++) {
        size_t len = strlen(labels->list[i].key);
        same = strncmp(texts[i], labels->list[i].key, len) == 0 && texts[i][len] == '=' &&
               strcmp(texts[i] + len + 1, labels->list[i].value) == 0;
    }
    return same;
}

bool nl_labels_ok(Nodelink__V1__Label *const *labels, size_t n, size_t max) {
    if (n > max) {
        return false;
    }
    for (size_t i = 0; i < n; i++) {
        if (!nl_text_label_ok(labels[i]->key, labels[i]->value)) {
            return false;
        }
    }
    return true;
}

static bool has_label(Nodelink__V1__Label *const *labels, size_t n,
                      const Nodelink__V1__Label *wanted) {
    for (size_t i = 0; i < n; i++) {
        if (strcmp(labels[i]->key, wanted->key) == 0 &&
            strcmp(labels[i]->value, wanted->value) == 0) {
            return true;
        }
    }
    return false;
}

bool nl_labels_match(Nodelink__V1__Label *const *labels, size_t n,
                     Nodelink__V1__Label *const *wanted, size_t n_wanted) {
    for (size_t i = 0; i < n_wanted; i++) {
        if (!has_label(labels, n, wanted[i])) {
            return false;
        }
    }
    return true;
}
