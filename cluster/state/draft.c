#include "cluster/state/draft.h"

#include "cluster/state/internal.h"

enum { SLOTS_PER_STEP = 16 };

struct nl_draft {
    struct nl_state *state;
    // The empty tables that the draft was created with. `state` uses shallow copies of the
    // original's tables in their place.
    struct nl_table own_agents, own_unfinished;
    size_t table;  // the table and slot at which copying continues
    uint32_t slot;
};

struct nl_draft *nl_draft_new(const struct nl_state *original) {
    struct nl_draft *draft = calloc(1, sizeof *draft);
    if (draft == NULL || nl_state_new(&original->limits, &draft->state) != NL_OK) {
        free(draft);
        return NULL;
    }
    draft->state->is_draft = true;
    draft->state->clock_ms = original->clock_ms;
    draft->state->globals = original->globals;
    draft->own_agents = draft->state->agents;
    draft->own_unfinished = draft->state->unfinished;
    draft->slot = 1;
    return draft;
}

static void return_unfinished(struct nl_draft *draft) {
    draft->state->unfinished = draft->own_unfinished;
    draft->state->unfinished_index = (struct nl_unfinished_index){0};
}

void nl_draft_free(struct nl_draft *draft) {
    if (draft != NULL) {
        draft->state->agents = draft->own_agents;
        return_unfinished(draft);
        nl_state_free(draft->state);
        free(draft);
    }
}

// Returns whether the draft has its own version of the original's table.
static bool is_copied(const struct nl_state *original, const struct nl_table *table) {
    return table->type->valid != NULL && table != &original->failures &&
           table != &original->failure_sources && table != &original->schedule_hosts &&
           table != &original->expired_agents && table != &original->unfinished;
}

struct nl_draft *nl_draft_borrow(const struct nl_state *original) {
    struct nl_draft *draft = nl_draft_new(original);
    if (draft == NULL) {
        return NULL;
    }
    draft->state->borrows = true;
    draft->state->generation = original->generation + 1;
    draft->state->has_roleless_tokens = original->has_roleless_tokens;
    for (; draft->table < NL_RECORD_TYPE_COUNT; draft->table++) {
        const struct nl_table *from = &original->tables[draft->table];
        if (is_copied(original, from) &&
            nl_table_borrow(&draft->state->tables[draft->table], from) != NL_OK) {
            nl_draft_free(draft);
            return NULL;
        }
    }
    // The draft has no runs, so its schedules must not refer to any.
    for (uint32_t slot = 1; slot < draft->state->schedules.next_slot; slot++) {
        nl_table_link(&draft->state->schedules, slot)->kept = NL_SLOT_NONE;
    }
    return draft;
}

int nl_draft_copy(struct nl_draft *draft, const struct nl_state *original) {
    if (draft->table == NL_RECORD_TYPE_COUNT) {
        return 0;
    }
    const struct nl_table *from = &original->tables[draft->table];
    const struct nl_record_type *type = from->type;
    // Users refer to roles, so both are copied in one step. Their records are small.
    uint32_t end = from == &original->access ? UINT32_MAX : draft->slot + SLOTS_PER_STEP;
    for (; is_copied(original, from) && draft->slot < from->next_slot; draft->slot++) {
        if (draft->slot == end) {
            return 1;
        }
        if (nl_table_get(from, draft->slot) == NULL) {
            continue;
        }
        const ProtobufCMessage *message = nl_note_at(from, draft->slot)->message;
        int rv = nl_note_put(draft->state, &draft->state->tables[draft->table], message,
                             type->order != NULL ? type->order(message) : 0);
        if (rv != NL_OK) {
            return rv;
        }
    }
    draft->table++;
    draft->slot = 1;
    return 1;
}

struct nl_state *nl_draft_state(struct nl_draft *draft, const struct nl_state *original) {
    draft->state->agents = original->agents;
    draft->state->unfinished = original->unfinished;
    draft->state->unfinished_index = original->unfinished_index;
    return draft->state;
}

static void capture_outcome(void *user, const struct nl_effect *effect) {
    if (effect->kind == NL_EFFECT_OUTCOME) {
        *(struct nl_outcome *)user = effect->outcome;
    }
}

int nl_draft_apply(struct nl_draft *draft, const struct nl_state *original,
                   const Nodelink__V1__Command *command, struct nl_outcome *ret) {
    Nodelink__V1__Command stamped = *command;
    stamped.proposer = 0;  // disables the detection of duplicate commands
    stamped.rules = NL_STATE_RULES;
    stamped.time_ms = original->clock_ms;
    size_t len = protobuf_c_message_get_packed_size(&stamped.base);
    uint8_t *data = malloc(len);
    if (data == NULL) {
        return NL_ENOMEM;
    }
    protobuf_c_message_pack(&stamped.base, data);
    // The command may raise the draft's feature version, which would upgrade these records.
    nl_draft_state(draft, original);
    return_unfinished(draft);
    int rv = nl_state_apply(draft->state, draft->state->index + 1, data, len, capture_outcome, ret);
    nl_draft_state(draft, original);
    free(data);
    return rv;
}
