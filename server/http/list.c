#include "server/http/list.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/compact.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/proto/messages.h"
#include "server/control/paging.h"

// Reading a page may cost a pass over all records, so pages are large. Rendering is slower, and a
// command needs about ten turns of the loop, so each turn renders only for a short time.
enum { PAGE_RECORDS = 500, TURN_US = 1000 };

// A rendered record.
struct item {
    size_t array, position;
    uint64_t order;
    char *text;  // owned; starts with a comma
    size_t len;
};

// The response, as a sequence of texts.
struct body {
    struct item *pieces;  // owned
    size_t n, bytes;
    size_t next, sent;  // the piece that is being sent, and how much of it
};

struct listing {
    struct nl_http_list list;
    struct nl_http_request *request;  // a reference
    struct nl_server *server;
    struct nl_rpc_call *call;  // a reference
    ProtobufCMessage *query;   // owned; NULL: there is only the one page
    ProtobufCMessage *page;    // owned; the reply that is being rendered
    size_t array, record;      // the next record of `page`
    uv_timer_t timer;
    // From the first page, so that the index is not newer than any of the records.
    Nodelink__V1__ReplyHeader *header;  // owned
    json_t *summary;
    struct nl_buf items;  // of struct item
    struct nl_buf scratch;
    size_t n, limit;
    char token[NL_PAGE_TOKEN_SIZE];  // of the next page; empty: the list is complete
};

static void read_page(struct listing *l);

static void on_timer_closed(uv_handle_t *timer) {
    struct listing *l = timer->data;
    for (size_t i = 0; i < l->n; i++) {
        free(((struct item *)(void *)l->items.data)[i].text);
    }
    nl_buf_close(&l->items);
    nl_buf_close(&l->scratch);
    json_decref(l->summary);
    nl_rpc_message_free((ProtobufCMessage *)l->header);
    nl_rpc_message_free(l->query);
    free(l->page);
    free(l);
}

static void free_listing(struct listing *l) {
    nl_http_request_unref(l->request);
    uv_close((uv_handle_t *)&l->timer, on_timer_closed);
}

// ---- the response ------------------------------------------------------------

static int compare_items(const void *left, const void *right) {
    const struct item *a = left, *b = right;
    if (a->order != b->order) {
        return a->order < b->order ? -1 : 1;
    }
    return (a->position > b->position) - (a->position < b->position);
}

static void free_body(void *user) {
    struct body *body = user;
    for (size_t i = 0; i < body->n; i++) {
        free(body->pieces[i].text);
    }
    free(body->pieces);
    free(body);
}

static ssize_t copy_body(void *user, uint64_t at, char *out, size_t max) {
    struct body *body = user;
    size_t len = 0;
    (void)at;
    while (len < max && body->next < body->n) {
        struct item *piece = &body->pieces[body->next];
        size_t more = piece->len - body->sent < max - len ? piece->len - body->sent : max - len;
        memcpy(out + len, piece->text + body->sent, more);
        len += more;
        body->sent += more;
        if (body->sent == piece->len) {
            free(piece->text);
            piece->text = NULL;
            body->next++;
            body->sent = 0;
        }
    }
    return (ssize_t)len;
}

// Takes the text, which leaves `text` empty.
static void add_piece(struct body *body, struct nl_buf *text) {
    body->pieces[body->n++] = (struct item){.text = (char *)text->data, .len = text->len};
    body->bytes += text->len;
    *text = (struct nl_buf){0};
}

// Moves the items to `body`. The text after the last one stays in `text`.
static bool add_arrays(struct listing *l, struct body *body, struct nl_buf *text) {
    struct item *items = (void *)l->items.data;
    for (size_t a = 0, i = 0; a < NL_HTTP_ARRAYS_MAX && l->list.arrays[a].field != NULL; a++) {
        if (nl_buf_printf(text, "%c\"%s\":", a == 0 ? '{' : ',', l->list.arrays[a].key) != NL_OK) {
            return false;
        }
        add_piece(body, text);
        size_t first = i;
        for (; i < l->n && items[i].array == a; i++) {
            items[i].text[0] = i == first ? '[' : ',';
            body->pieces[body->n++] = items[i];
            body->bytes += items[i].len;
            items[i].text = NULL;
        }
        if (nl_buf_printf(text, "%s", i == first ? "[]" : "]") != NL_OK) {
            return false;
        }
    }
    return true;
}

static void send_list(struct listing *l) {
    struct nl_buf text = {0};
    struct body *body = calloc(1, sizeof *body);
    if (l->list.order != NULL && l->n > 0) {
        qsort(l->items.data, l->n, sizeof(struct item), compare_items);
    }
    bool ok = body != NULL &&
              (body->pieces = calloc(l->n + NL_HTTP_ARRAYS_MAX + 1, sizeof(struct item))) != NULL &&
              add_arrays(l, body, &text);
    // A whole list is valid input for `apply`, which refuses unknown fields.
    if (ok && l->limit != SIZE_MAX) {
        ok = json_object_set_new(l->summary, "next_page", json_string(l->token)) == 0;
    }
    if (!ok) {
        nl_http_no_memory(l->request);
    } else if (nl_http_end_members(l->request, l->header, &text, json_incref(l->summary))) {
        add_piece(body, &text);
        nl_http_reply_from(l->request, 200, "application/json", body->bytes, copy_body, free_body,
                           body);
        body = NULL;
    }
    if (body != NULL) {
        free_body(body);
    }
    nl_buf_close(&text);
}

// ---- pages -------------------------------------------------------------------

static bool add_record(struct listing *l, const void *record) {
    json_t *object = l->list.arrays[l->array].render(record, l->page);
    struct item item = {.array = l->array, .position = l->n};
    l->scratch.len = 0;
    if (nl_buf_append(&l->scratch, ",", 1) == NL_OK &&
        json_dump_callback(object, nl_http_append_json, &l->scratch, JSON_COMPACT) == 0 &&
        nl_buf_append(&l->scratch, "", 1) == NL_OK) {
        item.text = strdup((const char *)l->scratch.data);
        item.len = l->scratch.len - 1;
    }
    json_decref(object);
    if (l->list.order != NULL) {
        item.order = l->list.order(record);
    }
    if (item.text == NULL || nl_buf_append(&l->items, &item, sizeof item) != NL_OK) {
        free(item.text);
        return false;
    }
    l->n++;
    return true;
}

// Returns NL_OK when the page is done, NL_EAGAIN when this turn's time is used up, or NL_ENOMEM.
static int render_page(struct listing *l) {
    const char *next = *(char **)nl_message_field(l->page, "next_page_token");
    uint64_t end_us = nl_clock_mono_us() + TURN_US;
    for (; l->array < NL_HTTP_ARRAYS_MAX && l->list.arrays[l->array].field != NULL; l->array++) {
        const ProtobufCFieldDescriptor *field = protobuf_c_message_descriptor_get_field_by_name(
            l->page->descriptor, l->list.arrays[l->array].field);
        size_t n;
        const void *const *records = nl_message_values(l->page, field, &n);
        while (l->record < n) {
            if (!add_record(l, records[l->record++])) {
                return NL_ENOMEM;
            }
            if (nl_clock_mono_us() >= end_us) {
                return NL_EAGAIN;
            }
        }
        l->record = 0;
        // The reply may continue with lists that belong to other routes.
        if (l->query != NULL) {
            snprintf(l->token, sizeof l->token, "%s", nl_page_field(next) <= field->id ? next : "");
        }
    }
    return NL_OK;
}

static void on_turn(uv_timer_t *timer) {
    struct listing *l = timer->data;
    int rv = nl_http_request_is_closed(l->request) ? NL_ECLOSED : render_page(l);
    if (rv == NL_EAGAIN) {
        uv_timer_start(timer, on_turn, 1, 0);  // with 0, libuv may call it again in this turn
        return;
    }
    if (rv == NL_OK && l->token[0] != '\0' && l->n < l->limit) {
        read_page(l);
        return;
    }
    if (rv == NL_OK) {
        send_list(l);
    } else if (rv == NL_ENOMEM) {
        nl_http_no_memory(l->request);
    }
    free_listing(l);
}

static int on_page(void *user, const ProtobufCMessage *reply) {
    struct listing *l = user;
    if (l->header == NULL) {
        l->header =
            (void *)nl_message_clone(*(ProtobufCMessage **)nl_message_field(reply, "header"));
        l->summary = l->list.summary != NULL ? l->list.summary(reply) : json_object();
    }
    free(l->page);
    l->page = nl_message_compact(reply);
    l->array = 0;
    return NL_OK;
}

static void on_page_end(void *user, const struct nl_rpc_status *status) {
    struct listing *l = user;
    struct nl_rpc_call *call = l->call;
    if (status->code != NL_RPC_OK) {
        nl_http_fail_call(l->request, call, status);
        free_listing(l);
    } else if (l->header == NULL || l->page == NULL) {
        nl_http_no_memory(l->request);
        free_listing(l);
    } else {
        uv_timer_start(&l->timer, on_turn, 0, 0);
    }
    nl_rpc_call_unref(call);
}

static void read_page(struct listing *l) {
    static const struct nl_rpc_local_events events = {on_page, on_page_end};
    ProtobufCMessage *query = nl_message_shallow_copy(l->query);
    size_t left = l->limit - l->n;
    int rv = NL_ENOMEM;
    if (query != NULL) {
        Nodelink__V1__ReadOptions *read = *(void **)nl_message_field(query, "read");
        bool continues = l->header != NULL;
        read->stale = read->stale || continues;  // the first page has waited for the leader
        *(char **)nl_message_field(query, "page_token") = l->token;
        *(uint32_t *)nl_message_field(query, "page_size") =
            left < PAGE_RECORDS ? (uint32_t)left : PAGE_RECORDS;
        rv = nl_http_start_page(l->request, l->server, l->list.method, query, continues, &events, l,
                                &l->call);
    }
    free(query);
    if (rv != NL_OK) {
        nl_http_no_memory(l->request);
        free_listing(l);
    }
}

// Answers the request and returns NULL if memory runs out.
static struct listing *new_listing(struct nl_http_request *request, struct nl_server *server,
                                   const struct nl_http_list *list) {
    struct listing *l = calloc(1, sizeof *l);
    if (l == NULL) {
        nl_http_no_memory(request);
        return NULL;
    }
    nl_http_request_ref(request);
    l->request = request;
    l->server = server;
    uv_timer_init(server->loop, &l->timer);
    l->timer.data = l;
    l->list = *list;
    l->limit = SIZE_MAX;
    return l;
}

void nl_http_list_reply(struct nl_http_request *request, struct nl_server *server,
                        const struct nl_http_list *list, const ProtobufCMessage *reply,
                        json_t *summary) {
    struct listing *l = new_listing(request, server, list);
    if (l == NULL) {
        json_decref(summary);
        return;
    }
    l->summary = summary;
    l->header = (void *)nl_message_clone(*(ProtobufCMessage **)nl_message_field(reply, "header"));
    l->page = nl_message_compact(reply);
    if (summary == NULL || l->header == NULL || l->page == NULL) {
        nl_http_no_memory(request);
        free_listing(l);
        return;
    }
    uv_timer_start(&l->timer, on_turn, 0, 0);
}

void nl_http_list(struct nl_http_request *request, struct nl_server *server,
                  const struct nl_http_list *list, ProtobufCMessage *message,
                  const struct nl_query *params) {
    Nodelink__V1__ReadOptions read = NODELINK__V1__READ_OPTIONS__INIT;
    uint32_t limit = 0;
    const char *page = "";
    const struct nl_query paging[] = {
        NL_QUERY("limit", &limit), NL_QUERY("page", &page), NL_QUERY_READ(&read), {0}};
    if (!nl_http_query_both(request, params, paging)) {
        return;
    }
    Nodelink__V1__ReadOptions **field = nl_message_field(message, "read");
    *field = &read;
    struct listing *l = new_listing(request, server, list);
    ProtobufCMessage *query = l != NULL ? nl_message_clone(message) : NULL;
    *field = NULL;
    if (l == NULL) {
        return;
    }
    if (query == NULL) {
        nl_http_no_memory(request);
        free_listing(l);
        return;
    }
    l->query = query;
    l->limit = limit > 0 ? limit : list->default_limit;
    if (l->limit > 0 || page[0] != '\0') {
        l->list.order = NULL;
    }
    if (l->limit == 0) {
        l->limit = SIZE_MAX;
    } else if (l->limit > NL_PAGE_RECORDS_MAX) {
        l->limit = NL_PAGE_RECORDS_MAX;
    }
    if (page[0] != '\0') {
        snprintf(l->token, sizeof l->token, "%s", page);
    } else {
        nl_page_first_token(l->token, list->method, list->arrays[0].field);
    }
    read_page(l);
}
