#include "server/jobs/host_index.h"

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "server/jobs/selection.h"

// A label's key has at most 64 bytes, and its value 256.
enum { AGENTS_PER_STEP = 64, LABEL_SIZE = 64 + 1 + 256 + 1 };

struct list {
    char **ids;  // sorted by strcmp
    size_t n;
};

struct nl_host_index {
    struct list all;                 // owns the ids
    json_t *labels;                  // "KEY=VALUE" -> position in `lists`
    struct nl_buf lists;             // array of struct list
    char last[NL_STATE_ID_MAX + 1];  // the agent after which filling continues
};

static struct list *list_at(const struct nl_host_index *index, size_t position) {
    return (struct list *)(void *)index->lists.data + position;
}

struct nl_host_index *nl_host_index_new(void) {
    struct nl_host_index *index = calloc(1, sizeof *index);
    if (index == NULL || (index->labels = json_object()) == NULL) {
        free(index);
        return NULL;
    }
    return index;
}

void nl_host_index_free(struct nl_host_index *index) {
    if (index == NULL) {
        return;
    }
    for (size_t i = 0; i < index->lists.len / sizeof(struct list); i++) {
        free((void *)list_at(index, i)->ids);
    }
    for (size_t i = 0; i < index->all.n; i++) {
        free(index->all.ids[i]);
    }
    free((void *)index->all.ids);
    nl_buf_close(&index->lists);
    json_decref(index->labels);
    free(index);
}

// ---- filling -----------------------------------------------------------------

static int index_label(struct nl_host_index *index, const Nodelink__V1__Label *label, char *id) {
    char text[LABEL_SIZE];
    snprintf(text, sizeof text, "%s=%s", label->key, label->value);
    const json_t *known = json_object_get(index->labels, text);
    json_int_t position = known != NULL ? json_integer_value(known)
                                        : (json_int_t)(index->lists.len / sizeof(struct list));
    if (known == NULL &&
        (nl_buf_append(&index->lists, &(struct list){0}, sizeof(struct list)) != NL_OK ||
         json_object_set_new_nocheck(index->labels, text, json_integer(position)) != 0)) {
        return NL_ENOMEM;
    }
    struct list *list = list_at(index, (size_t)position);
    bool repeated = list->n > 0 && list->ids[list->n - 1] == id;
    return repeated ? NL_OK : nl_selection_add(&list->ids, &list->n, id);
}

static int index_agent(struct nl_host_index *index, const struct nl_agent *agent) {
    size_t n;
    Nodelink__V1__Label **labels = nl_agent_labels(agent, &n);
    char *id = strdup(agent->id);
    if (id == NULL || nl_selection_add(&index->all.ids, &index->all.n, id) != NL_OK) {
        free(id);
        return NL_ENOMEM;
    }
    int rv = NL_OK;
    for (size_t i = 0; rv == NL_OK && i < n; i++) {
        rv = index_label(index, labels[i], id);
    }
    return rv;
}

int nl_host_index_fill(struct nl_host_index *index, const struct nl_state *state,
                       const struct nl_who *who) {
    for (int i = 0; i < AGENTS_PER_STEP; i++) {
        const struct nl_agent *agent = nl_state_agent_next(state, index->last);
        if (agent == NULL) {
            return 0;
        }
        snprintf(index->last, sizeof index->last, "%s", agent->id);
        if ((who == NULL || nl_access_shows(state, who, agent->id, NULL)) &&
            index_agent(index, agent) != NL_OK) {
            return NL_ENOMEM;
        }
    }
    return 1;
}

// ---- finding -----------------------------------------------------------------

// Counts the ids whose first `len` bytes sort before `text`. With `also_equal`, also counts those
// whose first `len` bytes equal `text`.
static size_t count_before(const struct list *all, const char *text, size_t len, bool also_equal) {
    size_t from = 0, to = all->n;
    while (from < to) {
        size_t middle = from + (to - from) / 2;
        int order = strncmp(all->ids[middle], text, len);
        if (order < 0 || (order == 0 && also_equal)) {
            from = middle + 1;
        } else {
            to = middle;
        }
    }
    return from;
}

static struct list look_up_source(const struct nl_host_index *index,
                                  const struct nl_selector_source *source) {
    if (source->kind == NL_SOURCE_LABEL) {
        char text[LABEL_SIZE];
        snprintf(text, sizeof text, "%s=%s", source->text, source->value);
        const json_t *known = json_object_get(index->labels, text);
        return known != NULL ? *list_at(index, (size_t)json_integer_value(known))
                             : (struct list){0};
    }
    // To match a whole name instead of a prefix, also compare the terminating NUL.
    size_t len = source->len + (source->kind == NL_SOURCE_NAME);
    size_t from = count_before(&index->all, source->text, len, false);
    size_t to = count_before(&index->all, source->text, len, true);
    return from < to ? (struct list){index->all.ids + from, to - from} : (struct list){0};
}

struct search {
    const struct nl_host_index *index;
    struct list found;  // has room for all chosen sources
    bool unsorted;
};

static size_t collect_source_ids(void *user, const struct nl_selector_source *source, bool chosen) {
    struct search *search = user;
    struct list list = look_up_source(search->index, source), *found = &search->found;
    if (chosen && list.n > 0) {
        search->unsorted |= found->n > 0 && strcmp(found->ids[found->n - 1], list.ids[0]) >= 0;
        memcpy((void *)(found->ids + found->n), (const void *)list.ids, list.n * sizeof(char *));
        found->n += list.n;
    }
    return list.n;
}

static void sort_unique(struct list *list) {
    size_t kept = 0;
    qsort((void *)list->ids, list->n, sizeof(char *), nl_text_compare);
    for (size_t i = 0; i < list->n; i++) {
        if (kept == 0 || list->ids[kept - 1] != list->ids[i]) {
            list->ids[kept++] = list->ids[i];
        }
    }
    list->n = kept;
}

int nl_host_index_find(const struct nl_host_index *index, struct nl_selector *selector,
                       struct nl_selector *other, char ***ret, size_t *ret_n) {
    struct search search = {.index = index};
    size_t size = nl_selector_sources(selector, collect_source_ids, &search, false);
    size_t other_size =
        other != NULL ? nl_selector_sources(other, collect_source_ids, &search, false) : size;
    if (other_size < size) {
        selector = other;
        size = other_size;
    }
    bool takes_all = size >= index->all.n;
    search.found.ids = malloc(((takes_all ? index->all.n : size) + 1) * sizeof(char *));
    if (search.found.ids == NULL) {
        return NL_ENOMEM;
    }
    if (takes_all) {
        collect_source_ids(&search, &(struct nl_selector_source){NL_SOURCE_PREFIX, "", 0, NULL},
                           true);
    } else {
        nl_selector_sources(selector, collect_source_ids, &search, true);
    }
    if (search.unsorted) {
        sort_unique(&search.found);
    }
    *ret = search.found.ids;
    *ret_n = search.found.n;
    return NL_OK;
}
