#include "cluster/state/refs.h"

#include "cluster/state/internal.h"

enum { BUCKETS = 8192, KIND_BITS = 3 };
static_assert(NL_REF_KINDS <= 1 << KIND_BITS, "references of different kinds never share a hash");

static uint32_t hash_of(enum nl_ref_kind kind, const char *name) {
    return nl_hash_id(name) << KIND_BITS | (uint32_t)kind;
}

static uint32_t *bucket_of(const struct nl_refs *refs, uint32_t hash) {
    return &refs->buckets[((hash >> KIND_BITS) + hash % (1U << KIND_BITS)) % BUCKETS];
}

void nl_refs_close(struct nl_refs *refs) {
    free(refs->at);
    free(refs->buckets);
    free(refs->first);
    *refs = (struct nl_refs){0};
}

int nl_refs_copy(struct nl_refs *to, const struct nl_refs *from) {
    if (from->used == 0) {
        return NL_OK;
    }
    *to = *from;
    to->cap = from->used + 1;
    to->at = nl_block_copy(from->at, to->cap * sizeof *to->at);
    to->buckets = nl_block_copy(from->buckets, BUCKETS * sizeof *to->buckets);
    to->first = nl_block_copy(from->first, from->n_slots * sizeof *to->first);
    return to->at != NULL && to->buckets != NULL && to->first != NULL ? NL_OK : NL_ENOMEM;
}

static int make_room(struct nl_refs *refs, uint32_t slot) {
    struct nl_slot_numbers first = {refs->first, refs->n_slots};
    if (nl_slot_numbers_reserve(&first, slot) != NL_OK) {
        return NL_ENOMEM;
    }
    refs->first = first.at;
    refs->n_slots = first.cap;
    if (refs->buckets == NULL) {
        refs->buckets = calloc(BUCKETS, sizeof *refs->buckets);
    }
    if (refs->free == 0 && refs->used + 1 >= refs->cap) {
        uint32_t cap = refs->cap + refs->cap / 2 + NL_PAGE_SLOTS;
        struct nl_ref *at = realloc(refs->at, cap * sizeof *at);
        if (at == NULL) {
            return NL_ENOMEM;
        }
        refs->at = at;
        refs->cap = cap;
    }
    return refs->buckets != NULL ? NL_OK : NL_ENOMEM;
}

int nl_refs_add(struct nl_refs *refs, uint32_t slot, enum nl_ref_kind kind, const char *name) {
    if (make_room(refs, slot) != NL_OK) {
        return NL_ENOMEM;
    }
    uint32_t hash = hash_of(kind, name), *bucket = bucket_of(refs, hash);
    for (uint32_t i = *bucket; i != 0 && refs->at[i].slot == slot; i = refs->at[i].next) {
        if (refs->at[i].hash == hash) {
            return NL_OK;
        }
    }
    uint32_t added = refs->free;
    if (added != 0) {
        refs->free = refs->at[added].sibling;
    } else {
        added = ++refs->used;
    }
    refs->at[added] =
        (struct nl_ref){.hash = hash, .slot = slot, .next = *bucket, .sibling = refs->first[slot]};
    if (*bucket != 0) {
        refs->at[*bucket].prev = added;
    }
    *bucket = refs->first[slot] = added;
    return NL_OK;
}

void nl_refs_remove(struct nl_refs *refs, uint32_t slot) {
    while (slot < refs->n_slots && refs->first[slot] != 0) {
        uint32_t removed = refs->first[slot];
        struct nl_ref *ref = &refs->at[removed];
        *(ref->prev != 0 ? &refs->at[ref->prev].next : bucket_of(refs, ref->hash)) = ref->next;
        if (ref->next != 0) {
            refs->at[ref->next].prev = ref->prev;
        }
        refs->first[slot] = ref->sibling;
        ref->sibling = refs->free;
        refs->free = removed;
    }
}

static void skip_to_match(struct nl_ref_cursor *cursor, uint32_t from) {
    while (from != 0 && cursor->refs->at[from].hash != cursor->hash) {
        from = cursor->refs->at[from].next;
    }
    cursor->next = from;
}

struct nl_ref_cursor nl_refs_find(const struct nl_refs *refs, enum nl_ref_kind kind,
                                  const char *name) {
    struct nl_ref_cursor cursor = {.refs = refs, .hash = hash_of(kind, name)};
    skip_to_match(&cursor, refs->used > 0 ? *bucket_of(refs, cursor.hash) : 0);
    return cursor;
}

uint32_t nl_refs_next(struct nl_ref_cursor *cursor) {
    if (cursor->next == 0) {
        return NL_SLOT_NONE;
    }
    const struct nl_ref *ref = &cursor->refs->at[cursor->next];
    skip_to_match(cursor, ref->next);
    return ref->slot;
}
