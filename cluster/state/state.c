// Life of a state, and what it says of itself.

#include "cluster/state/expired.h"
#include "cluster/state/internal.h"
#include "cluster/state/runs/kept.h"
#include "cluster/state/runs/lock_queue.h"
#include "cluster/state/runs/unfinished_index.h"
#include "cluster/state/schedule_hosts.h"

#define EVENTS_MAX 65536u
#define TAILS_BYTES_MAX ((uint64_t)64 << 20)

// clang-format off
#define ROW(table, frame_type, tag, message_type) \
    .name = #table, .frame = (frame_type), .hash_tag = (tag), \
    .descriptor = &nodelink__v1__##message_type##__descriptor, \
    .count_at = offsetof(Nodelink__V1__SnapshotHeader, table)
#define STRUCT(ID, table, frame_type, tag, message_type, X, key) \
    {ROW(table, frame_type, tag, message_type), .key_at = offsetof(struct nl_##X##_rec, key), \
     .message = nl_##X##_message, .load = nl_##X##_load, .check = nl_##X##_check, \
     .release = nl_##X##_rec_free},
#define MESSAGE(ID, table, frame_type, tag, message_type, is_valid, sort_key) \
    {ROW(table, frame_type, tag, message_type), .key_at = offsetof(struct nl_note_rec, id), \
     .message = nl_note_message, .load = nl_note_load, .check = nl_note_check, \
     .release = nl_note_rec_free, .valid = (is_valid), .order = (sort_key)},
// clang-format on
const struct nl_record_type nl_record_types[] = {NL_RECORD_TYPES(STRUCT, MESSAGE)};

static uint32_t or_default(uint32_t value, uint32_t fallback) {
    return value != 0 ? value : fallback;
}

int nl_state_new(const struct nl_state_limits *limits, struct nl_state **ret) {
    struct nl_state *state = calloc(1, sizeof *state);
    if (state == NULL) {
        return NL_ENOMEM;
    }
    state->limits.tasks_per_agent_active_max =
        or_default(limits->tasks_per_agent_active_max, 10000);
    state->limits.agents_max = or_default(limits->agents_max, 100000);
    state->limits.outcomes_per_proposer_max = or_default(limits->outcomes_per_proposer_max, 65536);
    state->limits.events_max = or_default(limits->events_max, EVENTS_MAX);
    state->limits.tails_bytes_max =
        limits->tails_bytes_max != 0 ? limits->tails_bytes_max : TAILS_BYTES_MAX;
    // A stamp of 0 means "not yet", so state time never is 0.
    state->clock_ms = 1;
    for (size_t i = 0; i < NL_RECORD_TYPE_COUNT; i++) {
        const struct nl_record_type *type = &nl_record_types[i];
        bool has_id = type->descriptor->fields[0].type == PROTOBUF_C_TYPE_STRING;
        nl_table_init(&state->tables[i], has_id ? type->key_at : 0);
        state->tables[i].type = type;
    }
    for (size_t i = 0; i < NL_LEDGERS; i++) {
        nl_table_init(&state->ledgers[i].accounts, 0);
    }
    *ret = state;
    return NL_OK;
}

static void free_records(struct nl_state *state, struct nl_table *table) {
    for (uint32_t slot = 1; slot < table->next_slot; slot++) {
        struct nl_rec *rec = nl_table_get(table, slot);
        if (rec != NULL) {
            table->type->release(state, rec);
        }
    }
    nl_table_close(table);
}

void nl_state_free(struct nl_state *state) {
    if (state == NULL) {
        return;
    }
    assert(state->snapshot == NULL);
    for (size_t i = 0; i < NL_RECORD_TYPE_COUNT; i++) {
        free_records(state, &state->tables[i]);
    }
    nl_scopes_clear(&state->scopes);
    nl_unfinished_index_close(state);
    free(state->gone.list);
    free(state->agent_tasks.at);
    free(state->id_patterns.at);
    free(state->lost_tasks.words.at);
    free(state->lost_runs.words.at);
    free(state->retries.words.at);
    for (size_t i = 0; i < NL_LEDGERS; i++) {
        nl_ledger_close(&state->ledgers[i]);
    }
    nl_events_close(&state->events);
    free(state);
}

uint64_t nl_state_index(const struct nl_state *state) {
    return state->index;
}

void nl_state_set_index(struct nl_state *state, uint64_t index) {
    if (index > state->index) {
        state->index = index;
    }
}

uint64_t nl_state_clock_ms(const struct nl_state *state) {
    return state->clock_ms;
}

uint64_t nl_state_peak_ms(const struct nl_state *state) {
    uint64_t peak_ms = state->globals.clock_peak_ms;
    return peak_ms > state->clock_ms ? peak_ms : state->clock_ms;
}

bool nl_state_is_safe(const struct nl_state *state) {
    return state->globals.rules >= NL_STATE_RULES_SAFE;
}

bool nl_state_has_plans(const struct nl_state *state) {
    return state->globals.rules >= NL_STATE_RULES_PLANS;
}

bool nl_state_has(const struct nl_state *state, enum nl_feature feature) {
    assert(feature >= NL_STATE_RULES_SAFE);  // the state does not record earlier versions
    return state->globals.rules >= feature;
}

void nl_state_raise_rules(struct nl_state *state, uint32_t rules) {
    if (rules < NL_STATE_RULES_SAFE || rules <= state->globals.rules) {
        return;
    }
    if (!nl_state_is_safe(state)) {  // earlier rules did not record what they removed
        state->globals.tasks_complete_ms = state->clock_ms;
    }
    if (state->globals.restored && state->globals.restored_ms == 0 &&
        rules >= NL_STATE_RULES_PLANS) {
        state->globals.restored_ms = state->clock_ms;  // earlier rules did not record when
    }
    // A cluster without agents and schedules has no earlier failures that could be missing.
    if (rules >= NL_STATE_RULES_PLANS && !nl_state_has_plans(state) &&
        state->agents.count + state->schedules.count > 0) {
        state->globals.failures_start_ms = state->globals.failures_complete_ms = state->clock_ms;
    }
    state->globals.rules = rules;
    nl_runs_normalize_all(state);
    nl_kept_update_all(state);
}

void nl_state_counts(const struct nl_state *state, struct nl_state_counts *ret) {
    *ret = state->counts;
}

void nl_state_hash(const struct nl_state *state, uint8_t out[NL_STATE_HASH_LEN]) {
    nl_sum_bytes(nl_hash_final(state), out);
}
