// Each agent has an array with a small entry for each of its records. Scanning such an array is
// about a hundred times faster than reading the records, which are spread over the memory.
#include "cluster/state/runs/unfinished_index.h"

#include "cluster/state/internal.h"

typedef Nodelink__V1__UnfinishedHost Record;
typedef struct nl_unfinished_cursor Cursor;

struct entry {
    struct nl_unfinished_traits traits;
    uint32_t slot;
};

struct nl_agent_records {
    struct entry *entries;  // sorted by the key of the record
    uint32_t count, cap;
};

// ---- traits ------------------------------------------------------------------

static uint32_t hash_text(const char *text) {
    return text[0] != '\0' ? nl_hash_id(text) | 1 : 0;
}

static uint32_t hash_digest(uint64_t digest) {
    return digest != 0 ? (uint32_t)digest | 1 : 0;
}

static bool is_wanted(const struct nl_unfinished_traits *wanted,
                      const struct nl_unfinished_traits *traits) {
    return wanted->service == 0 || wanted->service == traits->service ||
           (wanted->hook_host != 0 && wanted->hook_host == traits->hook_host) ||
           (wanted->lock != 0 && wanted->lock == traits->lock) ||
           (wanted->after != 0 && wanted->after == traits->after);
}

Cursor nl_unfinished_owned(const struct nl_service *service, const char *agent) {
    return (Cursor){.agent = agent, .wanted.service = hash_text(service->name)};
}

Cursor nl_unfinished_returned(const struct nl_service *service, const char *agent) {
    Cursor cursor = nl_unfinished_owned(service, agent);
    cursor.wanted.after = hash_digest(service->after_digest);
    return cursor;
}

Cursor nl_unfinished_related(const struct nl_service *service, const char *agent) {
    Cursor cursor = nl_unfinished_owned(service, agent);
    cursor.wanted.hook_host = hash_text(service->hook_host);
    cursor.wanted.lock = hash_text(service->lock);
    return cursor;
}

// ---- queries -----------------------------------------------------------------

static uint32_t count_at(const struct nl_state *state, uint32_t agent_slot) {
    const struct nl_unfinished_index *index = &state->unfinished_index;
    return agent_slot < index->cap ? index->agents[agent_slot].count : 0;
}

uint32_t nl_unfinished_count_of_agent(const struct nl_state *state, const char *agent) {
    return state->unfinished.count > 0 ? count_at(state, nl_table_find(&state->agents, agent)) : 0;
}

const Record *nl_unfinished_next_of_agent(const struct nl_state *state, Cursor *cursor) {
    if (cursor->agent_slot == NL_SLOT_NONE && state->unfinished.count > 0) {
        cursor->agent_slot = nl_table_find(&state->agents, cursor->agent);
        cursor->left = count_at(state, cursor->agent_slot);
    }
    if (cursor->left == 0) {
        return NULL;
    }
    const struct nl_agent_records *list = &state->unfinished_index.agents[cursor->agent_slot];
    assert(cursor->left <= list->count);
    for (uint32_t i = list->count - cursor->left; i < list->count; i++) {
        if (is_wanted(&cursor->wanted, &list->entries[i].traits)) {
            cursor->left = list->count - i - 1;
            return (const Record *)nl_note_at(&state->unfinished, list->entries[i].slot)->message;
        }
    }
    cursor->left = 0;
    return NULL;
}

bool nl_unfinished_next_agent(const struct nl_state *state, Cursor *cursor) {
    while (state->unfinished.count > 0 && ++cursor->agent_slot < state->unfinished_index.cap) {
        cursor->left = count_at(state, cursor->agent_slot);
        if (cursor->left > 0) {
            cursor->agent = nl_table_id(&state->agents, cursor->agent_slot);
            return true;
        }
    }
    return false;
}

// ---- changes -----------------------------------------------------------------

// Returns the position of the first entry whose key is not below `key`.
static uint32_t find_position(const struct nl_state *state, const struct nl_agent_records *list,
                              const char *key) {
    uint32_t low = 0, high = list->count;
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        if (strcmp(nl_table_id(&state->unfinished, list->entries[middle].slot), key) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

// Returns the agent's list with room for one more entry, or NULL if memory runs out.
static struct nl_agent_records *reserve_entry(struct nl_unfinished_index *index,
                                              uint32_t agent_slot) {
    if (agent_slot >= index->cap) {
        uint32_t cap = 2 * agent_slot;
        struct nl_agent_records *agents = realloc(index->agents, cap * sizeof *agents);
        if (agents == NULL) {
            return NULL;
        }
        memset(agents + index->cap, 0, (cap - index->cap) * sizeof *agents);
        *index = (struct nl_unfinished_index){agents, cap};
    }
    struct nl_agent_records *list = &index->agents[agent_slot];
    if (list->count == list->cap) {
        uint32_t cap = list->cap + list->cap / 2 + 2;
        struct entry *entries = realloc(list->entries, cap * sizeof *entries);
        if (entries == NULL) {
            return NULL;
        }
        list->entries = entries;
        list->cap = cap;
    }
    return list;
}

int nl_unfinished_put(struct nl_state *state, const Record *record) {
    uint32_t agent_slot = nl_table_find(&state->agents, record->agent);
    if (agent_slot == NL_SLOT_NONE) {
        return NL_ECORRUPT;
    }
    struct nl_agent_records *list = reserve_entry(&state->unfinished_index, agent_slot);
    if (list == NULL) {
        return NL_ENOMEM;
    }
    // `record` may borrow from the record that it replaces, so read it first.
    uint32_t at = find_position(state, list, record->key);
    uint32_t old = nl_table_find(&state->unfinished, record->key);
    const struct nl_unfinished_traits traits = {
        hash_text(record->service), hash_text(record->hook_host), hash_text(record->lock),
        hash_digest(record->after_digest)};
    if (old != NL_SLOT_NONE && (at == list->count || list->entries[at].slot != old)) {
        return NL_ECORRUPT;  // the key belongs to another agent
    }
    int rv = nl_note_put(state, &state->unfinished, &record->base, 0);
    if (rv != NL_OK) {
        return rv;
    }
    struct entry *entry = &list->entries[at];
    if (old == NL_SLOT_NONE) {
        memmove(entry + 1, entry, (list->count++ - at) * sizeof *entry);
        entry->slot = nl_table_find(&state->unfinished, record->key);
    }
    entry->traits = traits;
    return NL_OK;
}

int nl_unfinished_delete(struct nl_state *state, const Record *record) {
    struct nl_agent_records *list =
        &state->unfinished_index.agents[nl_table_find(&state->agents, record->agent)];
    uint32_t at = find_position(state, list, record->key);
    assert(at < list->count);
    struct entry *entry = &list->entries[at];
    int rv = nl_table_delete(state, &state->unfinished, entry->slot);
    if (rv != NL_OK) {
        return rv;
    }
    memmove(entry, entry + 1, (--list->count - at) * sizeof *entry);
    if (list->count == 0) {
        free(list->entries);
        *list = (struct nl_agent_records){0};
    }
    return NL_OK;
}

void nl_unfinished_index_close(struct nl_state *state) {
    for (uint32_t i = 0; i < state->unfinished_index.cap; i++) {
        free(state->unfinished_index.agents[i].entries);
    }
    free(state->unfinished_index.agents);
}
