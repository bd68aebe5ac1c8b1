// Records of join tokens.

#include "cluster/state/internal.h"

static struct nl_join_token_rec *as_token(struct nl_rec *rec) {
    return NL_CONTAINER(rec, struct nl_join_token_rec, head);
}

void nl_join_token_rec_free(struct nl_state *state, void *record) {
    struct nl_join_token_rec *rec = record;
    nl_release(state, rec->token.labels);
    nl_release(state, rec);
}

struct nl_join_token_rec *nl_join_token_get(const struct nl_state *state, const char *id) {
    uint32_t slot = nl_table_find(&state->join_tokens, id);
    return slot == NL_SLOT_NONE ? NULL : as_token(nl_table_get(&state->join_tokens, slot));
}

int nl_join_token_add(struct nl_state *state, const char *id, struct nl_join_token_rec **ret) {
    size_t id_size = strlen(id) + 1;
    struct nl_join_token_rec *rec = calloc(1, sizeof *rec + id_size);
    if (rec == NULL) {
        return NL_ENOMEM;
    }
    memcpy(rec->id, id, id_size);
    rec->token.id = rec->id;
    int rv = nl_table_add(state, &state->join_tokens, &rec->head, 0);
    if (rv != NL_OK) {
        free(rec);
        return rv;
    }
    nl_order_add(&state->join_tokens, NL_ORDER_ALL, &state->join_tokens.root, rec->head.slot, 0);
    *ret = rec;
    return NL_OK;
}

int nl_join_token_edit(struct nl_state *state, uint32_t slot, struct nl_join_token_rec **ret) {
    size_t size =
        sizeof(struct nl_join_token_rec) + strlen(nl_table_id(&state->join_tokens, slot)) + 1;
    struct nl_rec *head;
    int rv = nl_table_edit(state, &state->join_tokens, slot, size, &head);
    if (rv == NL_OK) {
        *ret = as_token(head);
        (*ret)->token.id = (*ret)->id;  // point to the copy's own id
    }
    return rv;
}

void nl_join_token_commit(struct nl_state *state, struct nl_join_token_rec *rec) {
    nl_rehash_record(state, &state->join_tokens, &rec->head);
}

const struct nl_join_token *nl_state_join_token_next(const struct nl_state *state,
                                                     const char *after_id) {
    const struct nl_table *table = &state->join_tokens;
    const char *after = after_id != NULL && after_id[0] != '\0' ? after_id : NULL;
    uint32_t slot = nl_order_above(table, NL_ORDER_ALL, table->root, 0, after);
    return slot == NL_SLOT_NONE ? NULL : &as_token(nl_table_get(table, slot))->token;
}
