#include "common/json/audit.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/json/view.h"
#include "common/proto/messages.h"

typedef struct nl_audit_merged_gap Gap;

// ---- order -------------------------------------------------------------------

// IDs are numbers separated by hyphens.
static int compare_ids(const char *a, const char *b) {
    while (*a != '\0' || *b != '\0') {
        size_t left = strcspn(a, "-"), right = strcspn(b, "-");
        int order = left == right ? memcmp(a, b, left) : (left > right) - (left < right);
        if (order != 0) {
            return order;
        }
        a += left + (a[left] == '-');
        b += right + (b[right] == '-');
    }
    return 0;
}

int nl_audit_key_compare(const struct nl_audit_key *a, const struct nl_audit_key *b) {
    if (a->time_ms != b->time_ms) {
        return a->time_ms < b->time_ms ? -1 : 1;
    }
    if (a->index != b->index) {
        return a->index < b->index ? -1 : 1;
    }
    return compare_ids(a->id, b->id);
}

static struct nl_audit_key get_key(const json_t *line) {
    struct nl_audit_key key = {(uint64_t)json_integer_value(json_object_get(line, "time_ms")),
                               (uint64_t)json_integer_value(json_object_get(line, "index")), ""};
    snprintf(key.id, sizeof key.id, "%s", nl_member_text(line, "id"));
    return key;
}

// ---- adding a reply ----------------------------------------------------------

// Of several copies with the same ID, keeps the one with the most fields, because a lagging node
// may lack the task's outcome. Lines of earlier versions have no ID, and exist on only one node.
static void add_line(struct nl_audit_merge *m, json_t *line) {
    const char *id = nl_member_text(line, "id");
    const json_t *place = json_object_get(m->places, id);
    size_t at = place != NULL ? (size_t)json_integer_value(place) : json_array_size(m->lines);
    int rv = 0;
    if (place == NULL) {
        rv = json_array_append(m->lines, line);
    } else if (json_object_size(line) > json_object_size(json_array_get(m->lines, at))) {
        rv = json_array_set(m->lines, at, line);
    }
    if (rv == 0 && place == NULL && id[0] != '\0') {
        rv = json_object_set_new(m->places, id, json_integer((json_int_t)at));
    }
    m->failed = m->failed || rv != 0;
}

// Keeps only the periods that are missing on this node too.
static void intersect_gaps(struct nl_audit_merge *m, const Nodelink__V1__ReadAuditReply *reply) {
    static const Gap EVERYTHING = {.to_ms = UINT64_MAX};
    Gap common[NL_AUDIT_MERGED_GAPS_MAX];
    size_t n = 0, n_before = m->copies > 0 ? m->n_gaps : 1;
    for (size_t i = 0; i < n_before * reply->n_gaps && n < NL_AUDIT_MERGED_GAPS_MAX; i++) {
        const Gap *a = m->copies > 0 ? &m->gaps[i / reply->n_gaps] : &EVERYTHING;
        const Nodelink__V1__AuditGap *b = reply->gaps[i % reply->n_gaps];
        Gap *both = &common[n];
        both->from_ms = a->from_ms > b->from_ms ? a->from_ms : b->from_ms;
        both->to_ms = a->to_ms < b->to_ms ? a->to_ms : b->to_ms;
        both->kind = a->kind != 0 ? a->kind : b->kind;
        snprintf(both->reason, sizeof both->reason, "%s",
                 a->to_ms < b->to_ms ? a->reason : b->reason);
        // Gaps that merely touch do not overlap, but a single lost line is a gap without length.
        bool is_instant = a->from_ms == a->to_ms || b->from_ms == b->to_ms;
        bool overlap = both->from_ms < both->to_ms || (is_instant && both->from_ms == both->to_ms);
        n += overlap && (a->kind == 0 || b->kind == 0 || a->kind == b->kind);
    }
    memcpy(m->gaps, common, n * sizeof common[0]);
    m->n_gaps = n;
    m->copies++;
}

void nl_audit_merge_add(struct nl_audit_merge *m, const Nodelink__V1__ReadAuditReply *reply) {
    bool is_oldest = true;
    m->lines = m->lines != NULL ? m->lines : json_array();
    m->places = m->places != NULL ? m->places : json_object();
    m->truncated = m->truncated || reply->truncated;
    intersect_gaps(m, reply);
    for (size_t at = 0, len; at < reply->lines.len; at += len + 1) {
        const char *text = (const char *)reply->lines.data + at;
        const char *newline = memchr(text, '\n', reply->lines.len - at);
        len = newline != NULL ? (size_t)(newline - text) : reply->lines.len - at;
        json_t *line = json_loadb(text, len, 0, NULL);
        if (line == NULL) {
            continue;  // truncated, for example by a full disk
        }
        if (is_oldest && reply->truncated) {
            const struct nl_audit_key key = get_key(line);
            m->cut = nl_audit_key_compare(&key, &m->cut) > 0 ? key : m->cut;
        }
        is_oldest = false;
        add_line(m, line);
        json_decref(line);
    }
}

void nl_audit_merge_close(struct nl_audit_merge *m) {
    json_decref(m->lines);
    json_decref(m->places);
}

// ---- the result --------------------------------------------------------------

struct item {
    struct nl_audit_key key;
    json_t *line;  // NULL: it was merged into another one
    size_t place;
};

static int compare_items(const void *a, const void *b) {
    const struct item *x = a, *y = b;
    int order = nl_audit_key_compare(&x->key, &y->key);
    return order != 0 ? order : (x->place > y->place) - (x->place < y->place);
}

// Merges the two audit lines that one submitted task or run can have. An older node that served the
// request writes its own line, which has the client's address and token but no ID. The other nodes
// write a line with the outcome.
static void merge_legacy_submit_lines(struct item *items, size_t n) {
    json_t *submits = json_object();
    char key[256];
    for (int pass = 0; pass < 2; pass++) {
        for (size_t i = 0; i < n; i++) {
            json_t *line = items[i].line;
            snprintf(key, sizeof key, "%" JSON_INTEGER_FORMAT " %s", (json_int_t)items[i].key.index,
                     nl_member_text(line, "task"));
            if (pass == 0 && (strcmp(nl_member_text(line, "event"), "task_submit") == 0 ||
                              strcmp(nl_member_text(line, "event"), "run_create") == 0)) {
                json_object_set(submits, key, line);
            } else if (pass == 1 && json_object_get(line, "id") == NULL &&
                       json_object_get(line, "result") != NULL &&
                       json_object_update_missing(json_object_get(submits, key), line) == 0) {
                items[i].line = NULL;
            }
        }
    }
    json_decref(submits);
}

static json_t *select_newest(struct nl_audit_merge *m, size_t limit,
                             const struct nl_audit_key *oldest) {
    size_t n = json_array_size(m->lines), from = n, kept = 0;
    struct item *items = m->failed ? NULL : calloc(n + 1, sizeof *items);
    if (items == NULL) {
        return NULL;
    }
    for (size_t i = 0; i < n; i++) {
        json_t *line = json_array_get(m->lines, i);
        items[i] = (struct item){get_key(line), line, i};
    }
    qsort(items, n, sizeof *items, compare_items);
    merge_legacy_submit_lines(items, n);
    while (from > 0 && kept < limit && nl_audit_key_compare(&items[from - 1].key, oldest) >= 0) {
        kept += items[--from].line != NULL;
    }
    m->truncated = m->truncated || from > 0;
    json_t *list = json_array();
    for (size_t i = from; i < n; i++) {
        if (items[i].line != NULL) {
            json_array_append(list, items[i].line);
        }
    }
    free(items);
    return list;
}

json_t *nl_audit_merge_lines(struct nl_audit_merge *m, size_t limit) {
    return select_newest(m, limit, &(struct nl_audit_key){0});
}

json_t *nl_audit_merge_page(struct nl_audit_merge *m, size_t limit) {
    static const char *const KINDS[] = {"changes", "reads", "refusals"};
    json_t *lines = select_newest(m, limit, &m->cut), *gaps = json_array();
    for (const Gap *gap = m->gaps; gap < m->gaps + m->n_gaps; gap++) {
        if (gap->kind < sizeof KINDS / sizeof KINDS[0]) {
            json_array_append_new(
                gaps,
                json_pack("{s:I, s:I, s:s, s:s}", "from_ms", (json_int_t)gap->from_ms, "to_ms",
                          (json_int_t)gap->to_ms, "kind", KINDS[gap->kind], "reason", gap->reason));
        }
    }
    const struct nl_audit_key oldest = get_key(json_array_get(lines, 0));
    json_t *next =
        m->truncated && json_array_size(lines) > 0
            ? json_sprintf("%" JSON_INTEGER_FORMAT ".%" JSON_INTEGER_FORMAT ".%s",
                           (json_int_t)oldest.time_ms, (json_int_t)oldest.index, oldest.id)
            : json_string("");
    return json_pack("{s:o, s:o, s:b, s:o}", "lines", lines, "gaps", gaps, "truncated",
                     (int)m->truncated, "next_page", next);
}
