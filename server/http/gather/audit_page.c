#include "server/http/gather/audit_page.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/proto/messages.h"

static uint64_t get_number(const json_t *object, const char *name) {
    return (uint64_t)json_integer_value(json_object_get(object, name));
}

static struct nl_audit_key key_of(const json_t *line) {
    struct nl_audit_key key = {.time_ms = get_number(line, "time_ms"),
                               .index = get_number(line, "index")};
    snprintf(key.id, sizeof key.id, "%s",
             nl_message_text(json_string_value(json_object_get(line, "id"))));
    return key;
}

// ---- adding a reply ----------------------------------------------------------

// Keeps one copy of each line, preferably one that has the outcome of its task. Lines of earlier
// versions have no id, and exist on only one node.
static void add_line(struct nl_audit_page *page, json_t *line, bool is_first_reply) {
    const char *id = json_string_value(json_object_get(line, "id"));
    const json_t *position = id != NULL ? json_object_get(page->seen, id) : NULL;
    int rv = 0;
    if (position == NULL || is_first_reply) {
        json_int_t next = (json_int_t)json_array_size(page->lines);
        rv = json_array_append(page->lines, line);
        if (rv == 0 && id != NULL) {
            rv = json_object_set_new(page->seen, id, json_integer(next));
        }
    } else if (json_object_get(line, "outcome") != NULL) {
        rv = json_array_set(page->lines, (size_t)json_integer_value(position), line);
    }
    page->failed = page->failed || rv != 0;
}

static json_t *gaps_to_json(const Nodelink__V1__ReadAuditReply *reply) {
    static const char *const KINDS[NL_AUDIT_KINDS] = {"changes", "reads", "refusals"};
    json_t *gaps = json_array();
    for (size_t i = 0; i < reply->n_gaps; i++) {
        const Nodelink__V1__AuditGap *gap = reply->gaps[i];
        if (gap->kind < NL_AUDIT_KINDS) {
            json_array_append_new(
                gaps,
                json_pack("{s:I, s:I, s:s, s:s}", "from_ms", (json_int_t)gap->from_ms, "to_ms",
                          (json_int_t)gap->to_ms, "kind", KINDS[gap->kind], "reason", gap->reason));
        }
    }
    return gaps;
}

void nl_audit_page_add(struct nl_audit_page *page, const Nodelink__V1__ReadAuditReply *reply) {
    bool is_first_reply = page->gaps == NULL, is_oldest = true;
    if (is_first_reply) {
        json_decref(page->lines);
        json_decref(page->seen);
        page->lines = json_array();
        page->seen = json_object();
        page->gaps = json_array();
    }
    page->failed = json_array_append_new(page->gaps, gaps_to_json(reply)) != 0 || page->failed;
    page->truncated = page->truncated || reply->truncated;
    for (size_t at = 0, len; at < reply->lines.len; at += len + 1) {
        const char *text = (const char *)reply->lines.data + at;
        const char *newline = memchr(text, '\n', reply->lines.len - at);
        len = newline != NULL ? (size_t)(newline - text) : reply->lines.len - at;
        json_t *line = json_loadb(text, len, 0, NULL);
        if (line == NULL) {
            continue;  // truncated, for example by a full disk
        }
        if (is_oldest && reply->truncated) {
            const struct nl_audit_key key = key_of(line);
            page->cut = nl_audit_key_compare(&key, &page->cut) > 0 ? key : page->cut;
        }
        is_oldest = false;
        add_line(page, line, is_first_reply);
        json_decref(line);
    }
}

// ---- the result --------------------------------------------------------------

static bool overlaps_any(const json_t *gap, const json_t *others) {
    for (size_t i = 0; i < json_array_size(others); i++) {
        const json_t *other = json_array_get(others, i);
        if (json_equal(json_object_get(gap, "kind"), json_object_get(other, "kind")) &&
            get_number(gap, "from_ms") <= get_number(other, "to_ms") &&
            get_number(other, "from_ms") <= get_number(gap, "to_ms")) {
            return true;
        }
    }
    return false;
}

// Lines are missing only if every node has a gap at that time.
static json_t *find_shared_gaps(const json_t *replies) {
    json_t *shared = json_array();
    const json_t *first = json_array_get(replies, 0);
    for (size_t i = 0; i < json_array_size(first); i++) {
        json_t *gap = json_array_get(first, i);
        size_t n = 1;
        while (n < json_array_size(replies) && overlaps_any(gap, json_array_get(replies, n))) {
            n++;
        }
        if (n == json_array_size(replies)) {
            json_array_append(shared, gap);
        }
    }
    return shared;
}

struct item {
    struct nl_audit_key key;
    size_t position;
};

static int compare_items(const void *a, const void *b) {
    const struct item *x = a, *y = b;
    int order = nl_audit_key_compare(&x->key, &y->key);
    return order != 0 ? order : (x->position > y->position) - (x->position < y->position);
}

json_t *nl_audit_page_to_json(const struct nl_audit_page *page, size_t limit) {
    size_t n = json_array_size(page->lines), from = n > limit ? n - limit : 0;
    struct item *items = page->failed ? NULL : calloc(n + 1, sizeof *items);
    if (items == NULL) {
        return NULL;
    }
    for (size_t i = 0; i < n; i++) {
        items[i] = (struct item){key_of(json_array_get(page->lines, i)), i};
    }
    qsort(items, n, sizeof *items, compare_items);
    while (from < n && nl_audit_key_compare(&items[from].key, &page->cut) < 0) {
        from++;
    }
    json_t *lines = json_array();
    for (size_t i = from; i < n; i++) {
        json_array_append(lines, json_array_get(page->lines, items[i].position));
    }
    bool truncated = page->truncated || from > 0;
    const struct nl_audit_key *oldest = &items[from].key;
    json_t *next =
        truncated && from < n
            ? json_sprintf("%" JSON_INTEGER_FORMAT ".%" JSON_INTEGER_FORMAT ".%s",
                           (json_int_t)oldest->time_ms, (json_int_t)oldest->index, oldest->id)
            : json_string("");
    free(items);
    return json_pack("{s:o, s:o, s:b, s:o}", "lines", lines, "gaps", find_shared_gaps(page->gaps),
                     "truncated", (int)truncated, "next_page", next);
}

void nl_audit_page_close(struct nl_audit_page *page) {
    json_decref(page->lines);
    json_decref(page->seen);
    json_decref(page->gaps);
    *page = (struct nl_audit_page){0};
}
