// Runs queries on the audit files in libuv's thread pool.
#include <errno.h>
#include <jansson.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/json_text.h"
#include "common/proto/users.h"
#include "server/auth/audit_internal.h"

#define ANSWER_MAX ((size_t)3 << 20)
enum { LINES_MAX = 10000, VALUE_SIZE = NL_STATE_USER_NAME_MAX + 1 };
// Lines from other nodes are written slightly late, so a query re-sorts lines that are up to this
// far out of order. A larger step back in time means that the clock was corrected.
enum { LATE_MS = 60000 };

struct item {
    char *line;  // owned, with its newline
    struct nl_audit_key key;
    uint64_t order;
    bool ends_answer;  // older lines of this kind were dropped, so the answer stops here
};

// A ring buffer of the last matching lines of one kind. Line number n is stored at n % limit.
struct ring {
    struct item *items;
    uint64_t first, next;
    size_t bytes;
};

struct nl_audit_reading {
    uv_work_t work;
    struct nl_audit_reading *later;
    FILE *files[NL_AUDIT_KINDS][2];  // owned, or NULL; the older one first
    struct nl_audit_query query;
    char node[NL_STATE_ID_MAX + 1];
    struct item *items;  // the storage for all rings
    struct ring rings[NL_AUDIT_KINDS];
    json_t *open_tasks;  // task ID -> line number, of the tasks in the ring without an outcome
    json_t *owners;      // token ID -> user
    uint64_t order;
    struct nl_buf text;
    struct nl_audit_answer answer;
    bool failed;
    nl_audit_read_cb done;
    void *user;
};

// ---- fields ------------------------------------------------------------------

// An audit line. `head` is the length of the part before "args". Quotes inside texts are escaped,
// so a quoted name in that part is always a field of the line itself.
struct line {
    const char *text;
    size_t len, head;
};

static const char *find_after_text(const struct line *l, const char *text) {
    const char *at = memmem(l->text, l->head, text, strlen(text));
    return at != NULL ? at + strlen(text) : NULL;
}

// Copies the string value that follows `start`, or "" if it is absent. It does not unescape, so use
// it only for names and IDs.
static const char *read_string_field(const struct line *l, const char *start,
                                     char out[VALUE_SIZE]) {
    const char *at = find_after_text(l, start);
    snprintf(out, VALUE_SIZE, "%.*s", at != NULL ? (int)strcspn(at, "\"") : 0,
             at != NULL ? at : "");
    return out;
}

static bool field_equals(const struct line *l, const char *start, const char *value) {
    const char *at = find_after_text(l, start);
    size_t len = strlen(value);
    return at != NULL && strcspn(at, "\"") == len && memcmp(at, value, len) == 0;
}

static bool is_event(const struct line *l, const char *event) {
    return field_equals(l, "\"event\":\"", event);
}

static bool has_agent(const struct line *l, const char *id) {
    size_t len = strlen(id);
    for (const char *at = find_after_text(l, "\"agents\":\""); at != NULL;) {
        size_t n = strcspn(at, ",\"");
        if (n == len && memcmp(at, id, len) == 0) {
            return true;
        }
        at = at[n] == ',' ? at + n + 1 : NULL;
    }
    return field_equals(l, "\"agent\":\"", id);
}

static uint64_t read_number_field(const struct line *l, const char *start) {
    const char *at = find_after_text(l, start);
    return at != NULL ? strtoull(at, NULL, 10) : 0;
}

// ---- order -------------------------------------------------------------------

bool nl_audit_key_parse(const char *text, struct nl_audit_key *ret) {
    uint64_t *const numbers[] = {&ret->time_ms, &ret->index};
    for (size_t i = 0; i < 2; i++) {
        size_t len = strspn(text, "0123456789");
        if (len == 0 || len > 19 || text[len] != '.') {
            return false;
        }
        *numbers[i] = strtoull(text, NULL, 10);
        text += len + 1;
    }
    return ret->time_ms > 0 &&
           (size_t)snprintf(ret->id, sizeof ret->id, "%s", text) < sizeof ret->id;
}

static struct nl_audit_key read_line_key(const struct line *l) {
    struct nl_audit_key key = {read_number_field(l, "{\"time_ms\":"),
                               read_number_field(l, "\"index\":"), ""};
    char id[VALUE_SIZE];
    snprintf(key.id, sizeof key.id, "%.*s", (int)sizeof key.id - 1,
             read_string_field(l, "\"id\":\"", id));
    return key;
}

// Returns whether the line with `key` should be sorted before a line that was written earlier.
static bool is_out_of_order(const struct nl_audit_key *key, const struct nl_audit_key *earlier) {
    return nl_audit_key_compare(key, earlier) < 0 && earlier->time_ms - key->time_ms < LATE_MS;
}

// ---- collecting --------------------------------------------------------------

static struct line make_line_view(const char *text, size_t len) {
    const char *args = strstr(text, ",\"args\":");
    return (struct line){text, len, args != NULL ? (size_t)(args - text) : len};
}

static void drop_oldest_line(struct nl_audit_reading *r, struct ring *ring) {
    struct item *item = &ring->items[ring->first % r->query.limit];
    const struct line l = make_line_view(item->line, strlen(item->line));
    char task[VALUE_SIZE];
    const json_t *number =
        json_object_get(r->open_tasks, read_string_field(&l, "\"task\":\"", task));
    if (ring == &r->rings[NL_AUDIT_CHANGES] && number != NULL &&
        (uint64_t)json_integer_value(number) == ring->first) {
        json_object_del(r->open_tasks, task);
    }
    ring->bytes -= l.len;
    ring->first++;
    free(item->line);
    item->line = NULL;
    r->answer.truncated = true;
}

// Inserts fields, which start with a comma, at the end of the item's object.
static void append_fields(struct nl_audit_reading *r, struct ring *ring, struct item *item,
                          const char *fields, size_t len) {
    size_t end = strlen(item->line) - strlen("}\n");
    char *longer = realloc(item->line, end + len + sizeof "}\n");
    if (longer == NULL) {
        r->failed = true;
        return;
    }
    memcpy(longer + end, fields, len);
    memcpy(longer + end + len, "}\n", sizeof "}\n");
    item->line = longer;
    ring->bytes += len;
}

// Adds a matching line to the ring. Returns NULL if the line is too old for the answer or memory
// runs out.
static struct item *add_line_to_ring(struct nl_audit_reading *r, struct ring *ring,
                                     const struct line *l) {
    const struct nl_audit_key key = read_line_key(l);
    bool at_limit = ring->next > ring->first && (ring->first > 0 || ring->next >= r->query.limit);
    if (at_limit && is_out_of_order(&key, &ring->items[ring->first % r->query.limit].key)) {
        r->answer.truncated = true;
        return NULL;
    }
    while (ring->next > ring->first &&
           (ring->next - ring->first == r->query.limit || ring->bytes + l->len > ANSWER_MAX)) {
        drop_oldest_line(r, ring);
    }
    struct item *item = &ring->items[ring->next % r->query.limit];
    *item = (struct item){.line = strdup(l->text), .key = key, .order = r->order++};
    if (item->line == NULL) {
        r->failed = true;
        return NULL;
    }
    ring->bytes += l->len;
    ring->next++;
    return item;
}

// Updates open_tasks after a task's line has moved from position `from` to `to` in the ring of
// changes.
static void renumber_open_task(struct nl_audit_reading *r, const struct item *item, uint64_t from,
                               uint64_t to) {
    const struct line l = make_line_view(item->line, strlen(item->line));
    char task[VALUE_SIZE];
    json_t *number = json_object_get(r->open_tasks, read_string_field(&l, "\"task\":\"", task));
    if (number != NULL && (uint64_t)json_integer_value(number) == from) {
        json_integer_set(number, (json_int_t)to);
    }
}

// Moves the newly added line to its sorted position. The ring then always drops its oldest line, so
// the next page of results does not skip any line.
static void sort_in_last_line(struct nl_audit_reading *r, struct ring *ring) {
    uint64_t last = ring->next - 1, n = last;
    const struct item item = ring->items[last % r->query.limit];
    bool changes = ring == &r->rings[NL_AUDIT_CHANGES];
    for (;
         n > ring->first && is_out_of_order(&item.key, &ring->items[(n - 1) % r->query.limit].key);
         n--) {
        ring->items[n % r->query.limit] = ring->items[(n - 1) % r->query.limit];
        if (changes) {
            renumber_open_task(r, &ring->items[n % r->query.limit], n - 1, n);
        }
    }
    ring->items[n % r->query.limit] = item;
    if (changes && n != last) {
        renumber_open_task(r, &item, last, n);
    }
}

static void add_task_outcome(struct nl_audit_reading *r, const struct line *end) {
    static const char START[] = ",\"outcome\":";
    struct ring *ring = &r->rings[NL_AUDIT_CHANGES];
    char task[VALUE_SIZE];
    const json_t *number =
        json_object_get(r->open_tasks, read_string_field(end, "\"task\":\"", task));
    const char *fields = strstr(end->text, START);
    if (number != NULL && fields != NULL) {
        append_fields(r, ring, &ring->items[(uint64_t)json_integer_value(number) % r->query.limit],
                      fields, strlen(fields) - strlen("}\n"));
        json_object_del(r->open_tasks, task);
    }
}

// Remembers a token's user from the line that recorded its creation, because the state forgets
// revoked tokens.
static void remember_token_owner(struct nl_audit_reading *r, const struct line *l) {
    json_t *object = json_loadb(l->text, l->len, 0, NULL);
    const json_t *token = json_object_get(json_object_get(object, "args"), "token");
    const char *id = json_string_value(json_object_get(token, "id"));
    if (id != NULL && json_is_string(json_object_get(token, "user"))) {
        json_object_set(r->owners, id, json_object_get(token, "user"));
    }
    json_decref(object);
}

static const char *find_token_owner(const struct nl_audit_reading *r, const struct line *l) {
    char token[VALUE_SIZE];
    return field_equals(l, "\"user\":\"", "")
               ? json_string_value(
                     json_object_get(r->owners, read_string_field(l, "\"token\":\"", token)))
               : NULL;
}

// A line without a user is shown with its actor in parentheses, and matches that text.
static bool has_user(const struct line *l, const char *wanted) {
    char user[VALUE_SIZE], shown[VALUE_SIZE + 2];
    if (read_string_field(l, "\"user\":\"", user)[0] != '\0') {
        return nl_user_names_match(user, wanted);
    }
    const char *actor = read_string_field(l, "\"actor\":\"", user);
    snprintf(shown, sizeof shown, "(%s)", actor[0] != '\0' ? actor : "admin-token");
    return strcmp(shown, wanted) == 0;
}

static bool matches_query(const struct nl_audit_reading *r, const struct line *l,
                          const char *owner) {
    const struct nl_audit_query *q = &r->query;
    const struct nl_audit_key key = read_line_key(l);
    return key.time_ms >= q->since_ms && (q->until_ms == 0 || key.time_ms < q->until_ms) &&
           (q->before.time_ms == 0 || nl_audit_key_compare(&key, &q->before) < 0) &&
           (!q->without_run_tasks || !is_event(l, "task_create") ||
            find_after_text(l, "\"run\":\"") == NULL) &&
           (q->user[0] == '\0' || has_user(l, q->user) ||
            (owner != NULL && nl_user_names_match(owner, q->user))) &&
           (q->agent[0] == '\0' || has_agent(l, q->agent)) &&
           (q->all_nodes || field_equals(l, "\"node\":\"", r->node)) &&
           (q->audit_reads || !field_equals(l, "\"command\":\"", "ReadAudit") ||
            !field_equals(l, "\"verb\":\"", "admin") || find_after_text(l, "\"refused\":") != NULL);
}

static void append_token_owner(struct nl_audit_reading *r, struct ring *ring, struct item *item,
                               const char *owner) {
    static const char KEY[] = ",\"token_of\":";
    struct nl_buf field = {0};
    if (nl_buf_append(&field, KEY, strlen(KEY)) == NL_OK &&
        nl_json_append_bytes(&field, owner, strnlen(owner, NL_STATE_USER_NAME_MAX)) == NL_OK) {
        append_fields(r, ring, item, (const char *)field.data, field.len);
    } else {
        r->failed = true;
    }
    nl_buf_close(&field);
}

static void process_line(struct nl_audit_reading *r, int kind, const struct line *l) {
    struct ring *ring = &r->rings[kind];
    char value[VALUE_SIZE];
    if (is_event(l, "task_end")) {
        add_task_outcome(r, l);
        return;
    }
    if (is_event(l, "user_token_create") && field_equals(l, "\"result\":\"", "ok")) {
        remember_token_owner(r, l);
    }
    const char *owner = kind == NL_AUDIT_REFUSALS ? find_token_owner(r, l) : NULL;
    struct item *item = matches_query(r, l, owner) ? add_line_to_ring(r, ring, l) : NULL;
    if (item != NULL && owner != NULL) {
        append_token_owner(r, ring, item, owner);
    }
    if (item != NULL && kind == NL_AUDIT_CHANGES &&
        (is_event(l, "task_submit") || is_event(l, "task_create")) &&
        field_equals(l, "\"result\":\"", "ok") &&
        json_object_set_new_nocheck(r->open_tasks, read_string_field(l, "\"task\":\"", value),
                                    json_integer((json_int_t)ring->next - 1)) != 0) {
        r->failed = true;
    }
    if (item != NULL) {
        sort_in_last_line(r, ring);
    }
}

static void read_file(struct nl_audit_reading *r, int kind, FILE *file) {
    char *text = NULL;
    size_t cap = 0;
    ssize_t len;
    while ((len = getline(&text, &cap, file)) > 0) {
        // Skip incomplete lines. They are still being written, or were damaged by a full disk or a
        // crash.
        if (len > 2 && text[0] == '{' && strlen(text) == (size_t)len &&
            strcmp(text + len - 2, "}\n") == 0) {
            const struct line l = make_line_view(text, (size_t)len);
            process_line(r, kind, &l);
        }
    }
    r->failed = r->failed || ferror(file);
    free(text);
    fclose(file);
}

// Orders lines by key for qsort, with empty slots first.
static int compare_items(const void *a, const void *b) {
    const struct item *x = a, *y = b;
    if (x->line == NULL || y->line == NULL) {
        return (x->line != NULL) - (y->line != NULL);
    }
    int order = nl_audit_key_compare(&x->key, &y->key);
    return order != 0 ? order : (x->order > y->order) - (x->order < y->order);
}

static void merge_rings(struct nl_audit_reading *r) {
    size_t n = (size_t)NL_AUDIT_KINDS * r->query.limit, from = n, bytes = 0;
    for (size_t kind = 0; kind < NL_AUDIT_KINDS; kind++) {
        struct ring *ring = &r->rings[kind];
        ring->items[ring->first % r->query.limit].ends_answer = ring->first > 0;
    }
    qsort(r->items, n, sizeof *r->items, compare_items);
    for (; from > 0 && r->items[from - 1].line != NULL; from--) {
        bytes += strlen(r->items[from - 1].line);
        if (n - from == r->query.limit || bytes > ANSWER_MAX ||
            (from < n && r->items[from].ends_answer)) {
            r->answer.truncated = true;
            break;
        }
    }
    for (size_t i = from; i < n && !r->failed; i++) {
        r->failed = nl_buf_append(&r->text, r->items[i].line, strlen(r->items[i].line)) != NL_OK;
    }
}

static void run_query_in_pool(uv_work_t *request) {
    struct nl_audit_reading *r = request->data;
    for (int kind = 0; kind < NL_AUDIT_KINDS; kind++) {
        for (int i = 0; i < 2; i++) {
            if (r->files[kind][i] != NULL) {
                read_file(r, kind, r->files[kind][i]);
            }
        }
    }
    merge_rings(r);
}

// ---- setup and cleanup -------------------------------------------------------

static void reading_free(struct nl_audit_reading *r) {
    for (size_t i = 0; r->items != NULL && i < (size_t)NL_AUDIT_KINDS * r->query.limit; i++) {
        free(r->items[i].line);
    }
    json_decref(r->open_tasks);
    json_decref(r->owners);
    nl_buf_close(&r->text);
    free(r->items);
    free(r);
}

static void on_query_done(uv_work_t *request, int status) {
    struct nl_audit_reading *r = request->data;
    (void)status;
    r->answer.lines = r->text.data != NULL ? (const char *)r->text.data : "";
    r->answer.len = r->text.len;
    r->done(r->user, r->failed ? NULL : &r->answer);
    reading_free(r);
}

int nl_audit_reading_add(struct nl_audit_reading **list, const struct nl_audit_query *query,
                         const char *node, nl_audit_read_cb done, void *user) {
    struct nl_audit_reading *r = calloc(1, sizeof *r);
    if (r == NULL) {
        return NL_ENOMEM;
    }
    *r = (struct nl_audit_reading){.query = *query, .done = done, .user = user, .later = *list};
    r->query.limit = query->limit > 0 && query->limit < LINES_MAX ? query->limit : LINES_MAX;
    snprintf(r->node, sizeof r->node, "%s", node);
    r->items = calloc((size_t)NL_AUDIT_KINDS * r->query.limit, sizeof *r->items);
    r->open_tasks = json_object();
    r->owners = json_object();
    r->work.data = r;
    if (r->items == NULL || r->open_tasks == NULL || r->owners == NULL) {
        reading_free(r);
        return NL_ENOMEM;
    }
    for (size_t kind = 0; kind < NL_AUDIT_KINDS; kind++) {
        r->rings[kind].items = r->items + kind * r->query.limit;
    }
    *list = r;
    return NL_OK;
}

void nl_audit_readings_open(struct nl_audit_reading *list, const struct nl_audit_paths *paths) {
    for (struct nl_audit_reading *r = list; r != NULL; r = r->later) {
        for (int kind = 0; kind < NL_AUDIT_KINDS; kind++) {
            bool wanted = kind != NL_AUDIT_READS || !r->query.without_reads;
            for (int i = 0; wanted && i < 2; i++) {
                r->files[kind][i] = fopen(i == 0 ? paths->older[kind] : paths->current[kind], "re");
                r->failed = r->failed || (r->files[kind][i] == NULL && errno != ENOENT);
            }
        }
    }
}

static void add_gap(struct nl_audit_reading *r, struct nl_audit_gap gap) {
    // Ignore a gap that ends at NL_AUDIT_START_MS. Earlier versions stored such a gap for the empty
    // state of a new cluster.
    bool wanted = gap.kind != NL_AUDIT_READS || !r->query.without_reads;
    if (wanted && gap.to_ms > NL_AUDIT_START_MS && gap.to_ms >= r->query.since_ms &&
        (r->query.until_ms == 0 || gap.from_ms < r->query.until_ms)) {
        gap.from_ms = gap.from_ms > r->query.since_ms ? gap.from_ms : r->query.since_ms;
        r->answer.gaps[r->answer.n_gaps++] = gap;
    }
}

static void add_gaps(struct nl_audit_reading *r, const struct nl_audit_position *p, bool is_on) {
    static const char *const REASONS[] = {
        [NL_AUDIT_GAP_SNAPSHOT] = "the node joined, caught up or was restored from a snapshot",
        [NL_AUDIT_GAP_UNWRITTEN] = "the node could not write its audit files",
        [NL_AUDIT_GAP_OFF] = "the audit log was turned off (audit-max = 0)",
    };
    for (enum nl_audit_kind kind = 0; kind < NL_AUDIT_KINDS; kind++) {
        add_gap(r,
                (struct nl_audit_gap){0, p->dropped_ms[kind],
                                      "older lines were deleted to stay within audit-max", kind});
    }
    for (size_t i = 0; i < p->n_gaps; i++) {
        add_gap(r, (struct nl_audit_gap){p->gaps[i].from_ms, p->gaps[i].to_ms,
                                         REASONS[p->gaps[i].cause], NL_AUDIT_CHANGES});
    }
    if (!is_on) {
        add_gap(r, (struct nl_audit_gap){p->time_ms, nl_clock_wall_ms(), REASONS[NL_AUDIT_GAP_OFF],
                                         NL_AUDIT_CHANGES});
    }
}

void nl_audit_readings_start(struct nl_audit_reading *list, uv_loop_t *loop,
                             const struct nl_audit_position *position, bool is_on) {
    for (struct nl_audit_reading *r = list; r != NULL; r = r->later) {
        add_gaps(r, position, is_on);
        uv_queue_work(loop, &r->work, run_query_in_pool, on_query_done);
    }
}
