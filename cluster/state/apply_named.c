// GroupSet, JobSet: saved host groups and jobs.
//
// The server interprets selectors and arguments. Here they are only strings with size limits.

#include "cluster/state/internal.h"
#include "cluster/state/notify_internal.h"
#include "common/base/text.h"

typedef Nodelink__V1__GroupSet Group;
typedef Nodelink__V1__JobSet Job;

static const struct nl_table *find_table_for_type(const struct nl_state *state,
                                                  const ProtobufCMessageDescriptor *type) {
    const struct nl_table *table = state->tables;
    while (table->type->descriptor != type) {
        table++;
        assert(table < state->tables + NL_RECORD_TYPE_COUNT);
    }
    assert(table->type->valid != NULL && table->type->order == NULL);
    return table;
}

static const void *message_at_slot(const struct nl_table *table, uint32_t slot) {
    return slot == NL_SLOT_NONE ? NULL : nl_note_at(table, slot)->message;
}

const void *nl_state_named(const struct nl_state *state, const ProtobufCMessageDescriptor *type,
                           const char *name) {
    const struct nl_table *table = find_table_for_type(state, type);
    return message_at_slot(table, nl_table_find(table, name));
}

const void *nl_state_named_next(const struct nl_state *state,
                                const ProtobufCMessageDescriptor *type, const char *after) {
    const struct nl_table *table = find_table_for_type(state, type);
    return message_at_slot(table, nl_table_after(table, NL_ORDER_ALL, table->root, after));
}

// ---- validation --------------------------------------------------------------

static bool name_ok(const char *name) {
    return nl_text_id_ok(name) && strlen(name) <= NL_STATE_ACCESS_NAME_MAX;
}

static bool size_ok(const ProtobufCMessage *m, size_t max) {
    return protobuf_c_message_get_packed_size(m) <= max;
}

bool nl_group_ok(const struct nl_state *state, const void *record) {
    (void)state;
    const Group *m = record;
    return name_ok(m->name) && m->selection[0] != '\0' &&
           size_ok(&m->base, NL_STATE_NAMED_BYTES_MAX);
}

bool nl_job_ok(const struct nl_state *state, const void *record) {
    const Job *m = record;
    size_t max = nl_state_has(state, NL_FEATURE_LARGE_JOBS) ? NL_STATE_JOB_BYTES_MAX
                                                            : NL_STATE_NAMED_BYTES_MAX;
    if (!name_ok(m->name) || m->spec == NULL || m->spec->agent_id[0] != '\0' ||
        !size_ok(&m->base, max)) {
        return false;
    }
    Nodelink__V1__TaskSpec spec = *m->spec;
    spec.agent_id = (char *)(uintptr_t) "agent";
    return nl_task_spec_ok(&spec);
}

// ---- changes -----------------------------------------------------------------

// Stores a group or job. The outcome's value reports whether a record with this name already
// existed.
static int store_named_record(struct nl_apply *a, struct nl_table *table, const ProtobufCMessage *m,
                              const char *name) {
    bool existed = nl_table_find(table, name) != NL_SLOT_NONE;
    if (!table->type->valid(a->state, m)) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    if (!existed && table->count >= NL_STATE_NAMED_MAX) {
        return nl_apply_done(a, NL_OUTCOME_LIMIT, 0);
    }
    int rv = nl_note_put(a->state, table, m, 0);
    return rv == NL_OK ? nl_apply_done(a, NL_OUTCOME_OK, existed) : rv;
}

static int remove_named_record(struct nl_apply *a, struct nl_table *table, const char *name) {
    uint32_t slot = nl_table_find(table, name);
    if (slot == NL_SLOT_NONE) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, 0);
    }
    int rv = nl_table_delete(a->state, table, slot);
    return rv == NL_OK ? nl_apply_done(a, NL_OUTCOME_OK, 1) : rv;
}

int nl_apply_group_set(struct nl_apply *a, const Group *m) {
    struct nl_table *table = &a->state->groups;
    nl_scopes_clear(&a->state->scopes);
    return m->selection[0] == '\0' ? remove_named_record(a, table, m->name)
                                   : store_named_record(a, table, &m->base, m->name);
}

int nl_apply_job_set(struct nl_apply *a, const Job *m) {
    struct nl_table *table = &a->state->jobs;
    if (m->spec != NULL) {
        return store_named_record(a, table, &m->base, m->name);
    }
    struct nl_ref_cursor schedules = nl_refs_find(&a->state->schedules.refs, NL_REF_JOB, m->name);
    int rv =
        nl_refs_next(&schedules) != NL_SLOT_NONE ? nl_notify_job_removal(a->state, m->name) : NL_OK;
    return rv == NL_OK ? remove_named_record(a, table, m->name) : rv;
}
