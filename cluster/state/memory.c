// Copies of text, and frees that wait for the end of a snapshot.

#include "cluster/state/internal.h"

int nl_grave_reserve(struct nl_state *state) {
    if (state->snapshot == NULL) {
        return NL_OK;
    }
    if (state->graves != NULL && state->graves->count + NL_GRAVE_ROOM <= NL_GRAVE_ITEMS) {
        return NL_OK;
    }
    struct nl_grave *grave = malloc(sizeof *grave);
    if (grave == NULL) {
        return NL_ENOMEM;
    }
    grave->next = state->graves;
    grave->count = 0;
    state->graves = grave;
    return NL_OK;
}

void nl_release(struct nl_state *state, void *block) {
    if (block == NULL) {
        return;
    }
    if (state->snapshot == NULL) {
        free(block);
        return;
    }
    assert(state->graves != NULL && state->graves->count < NL_GRAVE_ITEMS);
    state->graves->items[state->graves->count++] = block;
}

void nl_graves_free(struct nl_grave *graves, struct nl_pace *pace) {
    while (graves != NULL) {
        nl_pace_step(pace, NL_GRAVE_ITEMS);
        struct nl_grave *grave = graves;
        graves = grave->next;
        for (uint32_t i = 0; i < grave->count; i++) {
            free(grave->items[i]);
        }
        free(grave);
    }
}

void *nl_block_copy(const void *block, size_t size) {
    void *copy = malloc(size);
    return copy != NULL ? memcpy(copy, block, size) : NULL;
}

int nl_text_copy(const char *text, char **ret) {
    if (text == NULL || text[0] == '\0') {
        *ret = NULL;
        return NL_OK;
    }
    size_t size = strlen(text) + 1;
    char *copy = malloc(size);
    if (copy == NULL) {
        return NL_ENOMEM;
    }
    memcpy(copy, text, size);
    *ret = copy;
    return NL_OK;
}

int nl_text_replace(struct nl_state *state, char **field, const char *text) {
    char *copy;
    int rv = nl_text_copy(text, &copy);
    if (rv != NL_OK) {
        return rv;
    }
    nl_release(state, *field);
    *field = copy;
    return NL_OK;
}

int nl_slot_numbers_reserve(struct nl_slot_numbers *numbers, uint32_t slot) {
    if (slot < numbers->cap) {
        return NL_OK;
    }
    uint32_t cap = slot + slot / 2 + NL_PAGE_SLOTS;
    uint32_t *at = realloc(numbers->at, cap * sizeof *at);
    if (at == NULL) {
        return NL_ENOMEM;
    }
    memset(at + numbers->cap, 0, (cap - numbers->cap) * sizeof *at);
    *numbers = (struct nl_slot_numbers){at, cap};
    return NL_OK;
}

enum { WORD_BITS = 32 };

int nl_slot_set_reserve(struct nl_slot_set *set, const struct nl_table *table) {
    return nl_slot_numbers_reserve(&set->words, table->next_slot / WORD_BITS);
}

void nl_slot_set_put(struct nl_slot_set *set, uint32_t slot, bool member) {
    assert(slot / WORD_BITS < set->words.cap);
    uint32_t *word = &set->words.at[slot / WORD_BITS], bit = 1u << slot % WORD_BITS;
    *word = member ? *word | bit : *word & ~bit;
}

uint32_t nl_slot_set_next(const struct nl_slot_set *set, uint32_t after) {
    uint32_t mask = UINT32_MAX << (after + 1) % WORD_BITS;
    for (uint32_t i = (after + 1) / WORD_BITS; i < set->words.cap; i++, mask = UINT32_MAX) {
        if ((set->words.at[i] & mask) != 0) {
            return i * WORD_BITS + (uint32_t)__builtin_ctz(set->words.at[i] & mask);
        }
    }
    return NL_SLOT_NONE;
}
