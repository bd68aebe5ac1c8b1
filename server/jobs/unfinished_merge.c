#include "server/jobs/unfinished_merge.h"

#include <string.h>

typedef Nodelink__V1__UnfinishedHost Record;

// An element of a binary heap that has the lowest key on top.
struct source {
    const Record *next;
    struct nl_unfinished_cursor cursor;
};

static bool is_lower(const struct source *a, const struct source *b) {
    return strcmp(a->next->key, b->next->key) < 0;
}

// Replaces the top of the heap with `source`, and moves that down to its place.
static void sift_down(struct source *heap, size_t n, struct source source) {
    size_t at = 0;
    for (size_t child = 1; child < n; at = child, child = 2 * at + 1) {
        child += child + 1 < n && is_lower(&heap[child + 1], &heap[child]);
        if (!is_lower(&heap[child], &source)) {
            break;
        }
        heap[at] = heap[child];
    }
    heap[at] = source;
}

void nl_unfinished_merge_add(struct nl_unfinished_merge *merge,
                             struct nl_unfinished_cursor cursor) {
    const Record *first = nl_unfinished_next_of_agent(merge->state, &cursor);
    const struct source source = {first, cursor};
    if (first == NULL) {
        return;
    }
    if (merge->heap == NULL) {
        merge->heap = g_array_new(false, false, sizeof source);
    }
    size_t at = merge->heap->len;
    struct source *heap = (void *)g_array_append_val(merge->heap, source)->data;
    for (; at > 0 && is_lower(&source, &heap[(at - 1) / 2]); at = (at - 1) / 2) {
        heap[at] = heap[(at - 1) / 2];
    }
    heap[at] = source;
}

const Record *nl_unfinished_merge_next(struct nl_unfinished_merge *merge) {
    while (merge->heap != NULL && merge->heap->len > 0) {
        struct source *heap = (void *)merge->heap->data, top = heap[0];
        const Record *record = top.next;
        top.next = nl_unfinished_next_of_agent(merge->state, &top.cursor);
        if (top.next == NULL) {
            top = heap[merge->heap->len - 1];
            g_array_set_size(merge->heap, merge->heap->len - 1);
        }
        if (merge->heap->len > 0) {
            sift_down(heap, merge->heap->len, top);
        }
        if (record != merge->last) {
            merge->last = record;
            return record;
        }
    }
    return NULL;
}

void nl_unfinished_merge_close(struct nl_unfinished_merge *merge) {
    g_clear_pointer(&merge->heap, g_array_unref);
}
