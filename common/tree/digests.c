#include "common/tree/digests.h"

#include <stdlib.h>
#include <string.h>

enum { CAPACITY_MIN = 256, CAPACITY_MAX = 1 << 21 };

static void make_key(const void *data, size_t len, uint64_t out[2]) {
    uint8_t digest[NL_SHA256_LEN];
    nl_sha256_of(data, len, digest);
    memcpy(out, digest, 2 * sizeof *out);
}

// Returns the slot that holds `key`, or the free slot for it. There are twice as many slots as
// entries, so a free slot always exists.
static uint32_t *find_slot(const struct nl_tree_digests *table, const uint64_t key[2]) {
    size_t mask = 2 * table->capacity - 1, i = key[0] & mask;
    while (table->slots[i] != 0 &&
           memcmp(table->all[table->slots[i] - 1].key, key, 2 * sizeof *key) != 0) {
        i = (i + 1) & mask;
    }
    return &table->slots[i];
}

static bool grow_table(struct nl_tree_digests *table) {
    size_t capacity = table->capacity == 0 ? CAPACITY_MIN : 2 * table->capacity;
    uint32_t *slots = capacity <= CAPACITY_MAX ? calloc(2 * capacity, sizeof *slots) : NULL;
    struct nl_tree_digest *all = slots != NULL ? realloc(table->all, capacity * sizeof *all) : NULL;
    if (all == NULL) {
        free(slots);
        return false;
    }
    free(table->slots);
    table->all = all;
    table->slots = slots;
    table->capacity = capacity;
    for (size_t i = 0; i < table->n; i++) {
        *find_slot(table, all[i].key) = (uint32_t)i + 1;
    }
    return true;
}

struct nl_tree_digest *nl_tree_digests_find(const struct nl_tree_digests *table, const void *key,
                                            size_t len) {
    uint64_t hashed[2];
    if (table->n == 0) {
        return NULL;
    }
    make_key(key, len, hashed);
    uint32_t slot = *find_slot(table, hashed);
    return slot != 0 ? &table->all[slot - 1] : NULL;
}

struct nl_tree_digest *nl_tree_digests_add(struct nl_tree_digests *table, const void *key,
                                           size_t len) {
    struct nl_tree_digest fresh = {0};
    if (table->n == table->capacity && !grow_table(table)) {
        return nl_tree_digests_find(table, key, len);
    }
    make_key(key, len, fresh.key);
    uint32_t *slot = find_slot(table, fresh.key);
    if (*slot == 0) {
        table->all[table->n++] = fresh;
        *slot = (uint32_t)table->n;
    }
    return &table->all[*slot - 1];
}

void nl_tree_digests_close(struct nl_tree_digests *table) {
    free(table->all);
    free(table->slots);
    *table = (struct nl_tree_digests){0};
}
