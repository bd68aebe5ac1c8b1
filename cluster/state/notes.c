// Stores "notes": records that consist of one immutable message, which is replaced as a whole.

#include "cluster/state/internal.h"
#include "common/proto/plan.h"

struct nl_note_rec *nl_note_at(const struct nl_table *table, uint32_t slot) {
    return NL_CONTAINER(nl_table_get(table, slot), struct nl_note_rec, head);
}

void nl_note_rec_free(struct nl_state *state, void *record) {
    struct nl_note_rec *rec = record;
    if (!nl_is_borrowed(state, &rec->head)) {
        nl_release(state, rec->message);
        nl_release(state, rec);
    }
}

const ProtobufCMessage *nl_note_message(const void *record, struct nl_record_message *unused) {
    (void)unused;
    return ((const struct nl_note_rec *)record)->message;
}

static char *get_message_id(const ProtobufCMessage *message) {
    return *(char *const *)nl_message_key(message);
}

static int add_note(struct nl_state *state, struct nl_table *table, ProtobufCMessage *message,
                    uint64_t key, uint32_t *ret_slot) {
    struct nl_note_rec *rec = calloc(1, sizeof *rec);
    if (rec == NULL) {
        return NL_ENOMEM;
    }
    rec->id = get_message_id(message);
    rec->message = message;
    int rv = nl_table_add(state, table, &rec->head, 0);
    if (rv != NL_OK) {
        free(rec);
        return rv;
    }
    *ret_slot = rec->head.slot;
    nl_order_add(table, NL_ORDER_ALL, &table->root, rec->head.slot, key);
    if (table == &state->schedules) {
        nl_order_add(table, NL_ORDER_LIFE, &table->names_root, rec->head.slot, 0);
    }
    return NL_OK;
}

static int replace_note(struct nl_state *state, struct nl_table *table, uint32_t slot,
                        ProtobufCMessage *message, uint64_t key) {
    struct nl_rec *head;
    bool borrowed = nl_is_borrowed(state, nl_table_get(table, slot));
    int rv = nl_table_edit(state, table, slot, sizeof(struct nl_note_rec), &head);
    if (rv != NL_OK) {
        return rv;
    }
    struct nl_note_rec *rec = NL_CONTAINER(head, struct nl_note_rec, head);
    nl_refs_remove(&table->refs, slot);
    nl_release(state, borrowed ? NULL : rec->message);
    rec->id = get_message_id(message);
    rec->message = message;
    if (nl_table_link(table, slot)->order[NL_ORDER_ALL].key != key) {
        nl_order_remove(table, NL_ORDER_ALL, &table->root, slot);
        nl_order_add(table, NL_ORDER_ALL, &table->root, slot, key);
    }
    return NL_OK;
}

static int add_refs(struct nl_state *state, struct nl_table *table, uint32_t slot) {
    if (table != &state->schedules) {
        return table == &state->access ? nl_access_add_refs(state, slot) : NL_OK;
    }
    const Nodelink__V1__Schedule *schedule =
        ((const Nodelink__V1__ScheduleRecord *)nl_note_at(table, slot)->message)->schedule;
    // The records of a snapshot are validated only after all of them are loaded.
    if (schedule == NULL || schedule->plan == NULL || schedule->plan->spec == NULL) {
        return NL_OK;
    }
    const char *job = schedule->plan->spec->job;
    int rv = job[0] != '\0' ? nl_refs_add(&table->refs, slot, NL_REF_JOB, job) : NL_OK;
    for (struct nl_plan_command c = {.plan = schedule->plan};
         rv == NL_OK && nl_plan_next_command(&c);) {
        if (c.spec->upload[0] != '\0') {
            return nl_refs_add(&table->refs, slot, NL_REF_UPLOAD, "");
        }
    }
    return rv;
}

void nl_state_each_upload_schedule(const struct nl_state *state,
                                   void (*visit)(void *user, const Nodelink__V1__RunPlan *plan),
                                   void *user) {
    struct nl_ref_cursor cursor = nl_refs_find(&state->schedules.refs, NL_REF_UPLOAD, "");
    for (uint32_t slot; (slot = nl_refs_next(&cursor)) != NL_SLOT_NONE;) {
        const Nodelink__V1__ScheduleRecord *record =
            (const void *)nl_note_at(&state->schedules, slot)->message;
        visit(user, record->schedule->plan);
    }
}

int nl_note_put(struct nl_state *state, struct nl_table *table, const ProtobufCMessage *message,
                uint64_t key) {
    ProtobufCMessage *copy = state->shares_schedules && table == &state->schedules
                                 ? nl_block_copy(message, message->descriptor->sizeof_message)
                                 : nl_message_compact(message);
    if (copy == NULL) {
        return NL_ENOMEM;
    }
    uint32_t slot = nl_table_find(table, get_message_id(copy));
    int rv = slot == NL_SLOT_NONE ? add_note(state, table, copy, key, &slot)
                                  : replace_note(state, table, slot, copy, key);
    if (rv != NL_OK) {
        free(copy);
        return rv;
    }
    table->changes++;
    if (!state->is_draft) {
        nl_rehash_record(state, table, nl_table_get(table, slot));
    }
    return add_refs(state, table, slot);
}
