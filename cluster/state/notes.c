// Stores "notes": records that consist of one immutable message, which is replaced as a whole.

#include "cluster/state/internal.h"

struct nl_note_rec *nl_note_at(const struct nl_table *table, uint32_t slot) {
    return NL_CONTAINER(nl_table_get(table, slot), struct nl_note_rec, head);
}

void nl_note_rec_free(struct nl_state *state, void *record) {
    struct nl_note_rec *rec = record;
    nl_release(state, rec->message);
    nl_release(state, rec);
}

const ProtobufCMessage *nl_note_message(const void *record, struct nl_record_message *unused) {
    (void)unused;
    return ((const struct nl_note_rec *)record)->message;
}

static char *get_message_id(const ProtobufCMessage *message) {
    return *(char *const *)nl_message_key(message);
}

static int add_note(struct nl_state *state, struct nl_table *table, ProtobufCMessage *message) {
    struct nl_note_rec *rec = calloc(1, sizeof *rec);
    if (rec == NULL) {
        return NL_ENOMEM;
    }
    rec->id = get_message_id(message);
    rec->message = message;
    int rv = nl_table_add(state, table, &rec->head, 0);
    if (rv != NL_OK) {
        free(rec);
    }
    return rv;
}

static int replace_note(struct nl_state *state, struct nl_table *table, uint32_t slot,
                        ProtobufCMessage *message) {
    struct nl_rec *head;
    int rv = nl_table_edit(state, table, slot, sizeof(struct nl_note_rec), &head);
    if (rv != NL_OK) {
        return rv;
    }
    struct nl_note_rec *rec = NL_CONTAINER(head, struct nl_note_rec, head);
    nl_order_remove(table, NL_ORDER_ALL, &table->root, slot);
    nl_release(state, rec->message);
    rec->id = get_message_id(message);
    rec->message = message;
    return NL_OK;
}

int nl_note_put(struct nl_state *state, struct nl_table *table, const ProtobufCMessage *message,
                uint64_t key) {
    ProtobufCMessage *copy = nl_message_compact(message);
    if (copy == NULL) {
        return NL_ENOMEM;
    }
    uint32_t slot = nl_table_find(table, get_message_id(copy));
    int rv = slot == NL_SLOT_NONE ? add_note(state, table, copy)
                                  : replace_note(state, table, slot, copy);
    if (rv != NL_OK) {
        free(copy);
        return rv;
    }
    slot = nl_table_find(table, get_message_id(copy));
    nl_order_add(table, NL_ORDER_ALL, &table->root, slot, key);
    nl_rehash_record(state, table, nl_table_get(table, slot));
    return NL_OK;
}
