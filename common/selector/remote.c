// Converts a selector to and from the message with which a client sends it to a node.
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/selector/internal.h"

// These limits keep a selector small, because a node parses it again on its event loop for each
// page of the reply.
enum { REMOTE_NAMES_MAX = 10000, REMOTE_BYTES_MAX = 256 * 1024 };

static bool is_within_remote_limits(const struct nl_selector *c) {
    size_t names = c->n_names, slow = c->n_wilds + c->n_labels;
    for (size_t i = 0; i < c->n_groups; i++) {
        const struct nl_selector *group = c->groups[i].choose;
        names += group->n_names;
        slow += group->n_wilds + group->n_labels;
    }
    return names <= REMOTE_NAMES_MAX && slow <= NL_SELECTOR_TERMS_MAX;
}

// Counts the NUL-terminated strings in the buffer. Stores pointers to them in `out` unless it is
// NULL.
static size_t split_strings(const struct nl_buf *texts, char **out) {
    size_t n = 0;
    for (size_t at = 0; at < texts->len; at += strlen((char *)texts->data + at) + 1, n++) {
        if (out != NULL) {
            out[n] = (char *)texts->data + at;
        }
    }
    return n;
}

struct exported {
    Nodelink__V1__Selector message;
    Nodelink__V1__Label labels[NL_SELECTOR_TERMS_MAX], *label_list[NL_SELECTOR_TERMS_MAX];
    Nodelink__V1__GroupSet groups[NL_SELECTOR_TERMS_MAX], *group_list[NL_SELECTOR_TERMS_MAX];
    char *texts[];
};

Nodelink__V1__Selector *nl_selector_export(const struct nl_selector *c) {
    size_t n_texts = split_strings(&c->texts, NULL) + split_strings(&c->limits, NULL);
    struct exported *e =
        is_within_remote_limits(c) ? malloc(sizeof *e + n_texts * sizeof *e->texts) : NULL;
    if (e == NULL) {
        return NULL;
    }
    Nodelink__V1__Selector *m = &e->message;
    nodelink__v1__selector__init(m);
    m->all = c->everybody;
    m->include_gone = c->includes_gone;
    m->texts = e->texts;
    m->n_texts = split_strings(&c->texts, m->texts);
    m->limits = e->texts + m->n_texts;
    m->n_limits = split_strings(&c->limits, m->limits);
    m->labels = e->label_list;
    for (size_t i = 0; i < c->n_labels; i++) {
        if (c->labels[i].given_apart) {
            Nodelink__V1__Label *label = m->labels[m->n_labels++] = &e->labels[i];
            nodelink__v1__label__init(label);
            label->key = c->labels[i].key;
            label->value = (char *)(uintptr_t)c->labels[i].value;
        }
    }
    m->groups = e->group_list;
    for (size_t i = 0; i < c->n_groups; i++) {
        Nodelink__V1__GroupSet *group = m->groups[m->n_groups++] = &e->groups[i];
        nodelink__v1__group_set__init(group);
        group->name = c->groups[i].name + 1;
        split_strings(&c->groups[i].choose->texts,
                      &group->selection);  // a group has at most one text
    }
    if (protobuf_c_message_get_packed_size(&m->base) > REMOTE_BYTES_MAX) {
        free(e);
        return NULL;
    }
    return m;
}

struct import {
    const Nodelink__V1__Selector *message;
    struct nl_selector *c;
};

static const char *find_imported_group(void *user, const char *name) {
    const struct import *import = user;
    const Nodelink__V1__Selector *m = import->message;
    bool has_space = is_within_remote_limits(import->c);
    for (size_t i = 0; has_space && i < m->n_groups; i++) {
        if (strcmp(m->groups[i]->name, name) == 0) {
            return m->groups[i]->selection;
        }
    }
    return NULL;
}

struct nl_selector *nl_selector_import(const Nodelink__V1__Selector *m) {
    bool fits = protobuf_c_message_get_packed_size(&m->base) <= REMOTE_BYTES_MAX &&
                m->n_labels <= NL_SELECTOR_TERMS_MAX && m->n_groups <= NL_SELECTOR_TERMS_MAX;
    struct nl_selector *c = fits ? nl_selector_new() : NULL;
    struct import import = {m, c};
    struct nl_selector_error error;
    if (c == NULL) {
        return NULL;
    }
    int rv = NL_OK;
    c->everybody = m->all;
    c->includes_gone = m->include_gone;
    nl_selector_groups(c, find_imported_group, &import);
    for (size_t i = 0; rv == NL_OK && i < m->n_texts; i++) {
        rv = nl_selector_add(c, m->texts[i], &error);
    }
    nl_selector_groups(c, NULL, NULL);
    for (size_t i = 0; rv == NL_OK && i < m->n_limits; i++) {
        rv = nl_selector_limit(c, m->limits[i], &error);
    }
    for (size_t i = 0; rv == NL_OK && i < m->n_labels; i++) {
        rv = nl_selector_narrow(c, m->labels[i]->key, m->labels[i]->value);
    }
    if (rv != NL_OK || !is_within_remote_limits(c)) {
        nl_selector_free(c);
        return NULL;
    }
    return c;
}
