#include "server/control/paging.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/messages.h"

#define IS(record, type) ((record)->descriptor == &nodelink__v1__##type##__descriptor)

// A record's position in a list. The members are compared in this order.
struct key {
    uint64_t ranks[2];
    const char *group, *name;  // `group` contains no slash
};

// A token is "FIELD/RANK/RANK/GROUP/NAME". FIELD is the number of the reply's list that continues
// after this key. Without a key, that list starts at its beginning.
struct cursor {
    uint64_t field;
    bool has_key;
    struct key key;
    char text[NL_PAGE_TOKEN_SIZE];
};

struct entry {
    struct key key;
    const ProtobufCMessage *record;
};

struct cut {
    struct nl_page *page;
    struct cursor after;
    bool keeps_order;  // the request is for the whole list
    size_t records_left, bytes_left;
};

// ---- keys --------------------------------------------------------------------

// Built-in roles come first.
static uint64_t rank_role(const void *role) {
    size_t n = 0;
    while (nl_role_built_in(n) != NULL && nl_role_built_in(n) != role) {
        n++;
    }
    return n;
}

static struct key get_key(const ProtobufCMessage *record) {
    if (IS(record, notification)) {
        const Nodelink__V1__Notification *m = (const void *)record;
        return (struct key){{~m->created_ms, ~m->sequence}, "", m->target};  // newest first
    }
    if (IS(record, held_work)) {
        const Nodelink__V1__HeldWork *m = (const void *)record;
        return (struct key){.group = m->kind, .name = m->id};
    }
    if (IS(record, untracked_task)) {
        const Nodelink__V1__UntrackedTask *m = (const void *)record;
        return (struct key){.group = m->agent_id, .name = m->id};
    }
    if (IS(record, unfinished_host)) {
        const Nodelink__V1__UnfinishedHost *m = (const void *)record;
        return (struct key){.group = m->service, .name = m->agent};
    }
    // The first field of every other record is its name or id.
    size_t n;
    const char *const *name = nl_message_values(record, &record->descriptor->fields[0], &n);
    return (struct key){{IS(record, role) ? rank_role(record) : 0}, "", *name};
}

static int compare_keys(const void *left, const void *right) {
    const struct key *a = left, *b = right;
    for (size_t i = 0; i < 2; i++) {
        if (a->ranks[i] != b->ranks[i]) {
            return a->ranks[i] < b->ranks[i] ? -1 : 1;
        }
    }
    int order = strcmp(a->group, b->group);
    return order != 0 ? order : strcmp(a->name, b->name);
}

// ---- tokens ------------------------------------------------------------------

static bool take_number(char **rest, uint64_t *ret) {
    return *rest != NULL && nl_parse_u64(strsep(rest, "/"), ret) == NL_OK;
}

static bool parse_token(const char *token, struct cursor *ret) {
    char *rest = ret->text;
    if (token[0] == '\0') {
        return true;
    }
    if (nl_text_format(ret->text, sizeof ret->text, "%s", token) >= NL_PAGE_TOKEN_SIZE ||
        !take_number(&rest, &ret->field)) {
        return false;
    }
    ret->has_key = rest != NULL;
    if (ret->has_key && take_number(&rest, &ret->key.ranks[0]) &&
        take_number(&rest, &ret->key.ranks[1])) {
        ret->key.group = strsep(&rest, "/");
        ret->key.name = rest;
    }
    return !ret->has_key || ret->key.name != NULL;
}

static void format_token(char out[NL_PAGE_TOKEN_SIZE], uint32_t field, const struct key *last) {
    if (last == NULL) {
        snprintf(out, NL_PAGE_TOKEN_SIZE, "%" PRIu32, field);
        return;
    }
    snprintf(out, NL_PAGE_TOKEN_SIZE, "%" PRIu32 "/%" PRIu64 "/%" PRIu64 "/%s/%s", field,
             last->ranks[0], last->ranks[1], last->group, last->name);
}

uint64_t nl_page_field(const char *token) {
    return strtoull(token, NULL, 10);
}

void nl_page_first_token(char out[NL_PAGE_TOKEN_SIZE], const char *method, const char *field) {
    const ProtobufCMethodDescriptor *m = protobuf_c_service_descriptor_get_method_by_name(
        &nodelink__v1__control_service__descriptor, method);
    format_token(out, protobuf_c_message_descriptor_get_field_by_name(m->output, field)->id, NULL);
}

const char *nl_page_last_name(const char *token) {
    const char *slash = strrchr(token, '/');
    return slash != NULL ? slash + 1 : "";
}

// ---- pages -------------------------------------------------------------------

// Moves the `k` entries that sort first to the front, in any order (Hoare's selection).
static void select_first(struct entry *entries, size_t n, size_t k) {
    for (size_t from = 0, to = n; from < k && k < to;) {
        const struct key pivot = entries[from + (to - from) / 2].key;
        size_t below = from, above = to;
        for (size_t i = from; i < above;) {
            int order = compare_keys(&entries[i].key, &pivot);
            size_t other = i;
            if (order < 0) {
                other = below++;
            } else if (order > 0) {
                other = --above;
            }
            const struct entry moved = entries[i];
            entries[i] = entries[other];
            entries[other] = moved;
            i += order <= 0;
        }
        to = k < above ? below : to;
        from = k < above ? from : above;
    }
}

// Fills `entries` with the records after `start` (NULL: all), and returns their number.
static size_t find_remaining(const struct cut *cut, const ProtobufCMessage **records, size_t n,
                             const struct key *start, struct entry *entries) {
    size_t left = 0;
    for (size_t i = 0; i < n; i++) {
        entries[i] = (struct entry){get_key(records[i]), records[i]};
    }
    if (cut->page->first > 0 && cut->page->first < n) {
        select_first(entries, n, cut->page->first);
        n = cut->page->first;
    }
    for (size_t i = 0; i < n; i++) {
        if (start == NULL || compare_keys(&entries[i].key, start) > 0) {
            entries[left++] = entries[i];
        }
    }
    return left;
}

// Returns false if memory runs out.
static bool cut_list(struct cut *cut, uint32_t field, const ProtobufCMessage **records, size_t *n) {
    struct nl_page *page = cut->page;
    const struct key *last = NULL;
    struct entry *entries = calloc(*n + 1, sizeof *entries);
    if (entries == NULL) {
        return false;
    }
    bool resumes = field == cut->after.field && cut->after.has_key;
    size_t left = find_remaining(cut, records, *n, resumes ? &cut->after.key : NULL, entries);
    size_t sorted = cut->keeps_order && page->first == 0 ? left : 0;
    *n = 0;
    for (size_t i = 0; i < left; i++) {
        if (i == sorted) {  // sort no more than one page needs
            size_t more = left - i < NL_PAGE_RECORDS_MAX + 1 ? left - i : NL_PAGE_RECORDS_MAX + 1;
            select_first(entries + i, left - i, more);
            qsort(entries + i, more, sizeof *entries, compare_keys);
            sorted += more;
        }
        // Records with equal keys stay together, because a token cannot point between them.
        bool is_full = !cut->keeps_order && (cut->records_left == 0 || cut->bytes_left == 0);
        if (is_full && (last == NULL || compare_keys(last, &entries[i].key) != 0)) {
            format_token(page->next, field, last);
            break;
        }
        const ProtobufCMessage *shown = entries[i].record;
        if (page->view != NULL) {
            shown = page->view(page->user, shown);
        }
        size_t size = protobuf_c_message_get_packed_size(shown);
        cut->bytes_left -= size < cut->bytes_left ? size : cut->bytes_left;
        cut->records_left -= cut->records_left > 0;
        records[(*n)++] = shown;
        last = &entries[i].key;
    }
    free(entries);
    return true;
}

bool nl_page_cut(const struct nl_control_op *op, ProtobufCMessage *reply, struct nl_page *page) {
    uint32_t size = *(const uint32_t *)nl_message_field(op->request, "page_size");
    const char *token = *(char *const *)nl_message_field(op->request, "page_token");
    struct cut cut = {.page = page, .records_left = size, .bytes_left = NL_PAGE_BYTES};
    cut.keeps_order = size == 0 && token[0] == '\0';
    if (!parse_token(token, &cut.after)) {
        nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT,
                        "page_token is not valid; use the one from the previous reply");
        return false;
    }
    if (size == 0) {
        cut.records_left = cut.bytes_left = SIZE_MAX;
    } else if (size > NL_PAGE_RECORDS_MAX) {
        cut.records_left = NL_PAGE_RECORDS_MAX;
    }
    *(char **)nl_message_field(reply, "next_page_token") = page->next;
    for (unsigned i = 0; i < reply->descriptor->n_fields; i++) {
        const ProtobufCFieldDescriptor *field = &reply->descriptor->fields[i];
        if (field->label != PROTOBUF_C_LABEL_REPEATED) {
            continue;
        }
        size_t *n = (void *)((char *)reply + field->quantifier_offset);
        const ProtobufCMessage ***records = (void *)((char *)reply + field->offset);
        if (field->id < cut.after.field || page->next[0] != '\0') {
            *n = 0;
        } else if (!cut_list(&cut, field->id, *records, n)) {
            nl_control_no_memory(op->call);
            return false;
        }
    }
    return true;
}

void nl_page_reply(const struct nl_control_op *op, ProtobufCMessage *reply) {
    struct nl_page page = {0};
    if (nl_page_cut(op, reply, &page)) {
        nl_rpc_call_reply(op->call, reply);
    }
}

void nl_list_read(struct nl_control_op *op, nl_read_done read_done) {
    op->is_scan = true;
    nl_control_read(op, *(Nodelink__V1__ReadOptions **)nl_message_field(op->request, "read"),
                    read_done);
}
