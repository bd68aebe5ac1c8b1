// GroupSet, JobSet: what the cluster keeps by a name, so that people need not say it again.
//
// What a selection or an argument means is the nodes' affair; here it is a text within bounds.

#include "cluster/state/internal.h"
#include "common/base/text.h"

typedef Nodelink__V1__GroupSet Group;
typedef Nodelink__V1__JobSet Job;

static const ProtobufCMessage *at(const struct nl_table *table, uint32_t slot) {
    return slot == NL_SLOT_NONE ? NULL : nl_note_at(table, slot)->message;
}

static const ProtobufCMessage *next(const struct nl_table *table, const char *after) {
    return at(table, after == NULL ? nl_order_first(table, NL_ORDER_ALL, table->root)
                                   : nl_order_above(table, NL_ORDER_ALL, table->root, 0, after));
}

const Group *nl_state_group(const struct nl_state *state, const char *name) {
    return (const Group *)at(&state->groups, nl_table_find(&state->groups, name));
}

const Group *nl_state_group_next(const struct nl_state *state, const char *after) {
    return (const Group *)next(&state->groups, after);
}

const Job *nl_state_job(const struct nl_state *state, const char *name) {
    return (const Job *)at(&state->jobs, nl_table_find(&state->jobs, name));
}

const Job *nl_state_job_next(const struct nl_state *state, const char *after) {
    return (const Job *)next(&state->jobs, after);
}

// ---- what is in bounds -------------------------------------------------------

static bool name_ok(const char *name) {
    return nl_text_id_ok(name) && strlen(name) <= NL_STATE_ACCESS_NAME_MAX;
}

static bool size_ok(const ProtobufCMessage *m) {
    return protobuf_c_message_get_packed_size(m) <= NL_STATE_NAMED_BYTES_MAX;
}

bool nl_group_ok(const Group *m) {
    return name_ok(m->name) && m->selection[0] != '\0' && size_ok(&m->base);
}

bool nl_job_ok(const Job *m) {
    if (!name_ok(m->name) || m->spec == NULL || m->spec->agent_id[0] != '\0' ||
        !size_ok(&m->base)) {
        return false;
    }
    Nodelink__V1__TaskSpec spec = *m->spec;
    spec.agent_id = (char *)(uintptr_t) "agent";
    return nl_task_spec_ok(&spec);
}

// ---- changes -----------------------------------------------------------------

// ok: of what it is to be. value of the outcome: there was one of this name.
static int set(struct nl_apply *a, struct nl_table *table, const ProtobufCMessage *m,
               const char *name, bool ok) {
    bool existed = nl_table_find(table, name) != NL_SLOT_NONE;
    if (!ok) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    if (!existed && table->count >= NL_STATE_NAMED_MAX) {
        return nl_apply_done(a, NL_OUTCOME_LIMIT, 0);
    }
    int rv = nl_note_put(a->state, table, m, 0);
    return rv == NL_OK ? nl_apply_done(a, NL_OUTCOME_OK, existed) : rv;
}

static int drop(struct nl_apply *a, struct nl_table *table, const char *name) {
    uint32_t slot = nl_table_find(table, name);
    if (slot == NL_SLOT_NONE) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, 0);
    }
    int rv = nl_note_remove(a->state, table, slot);
    return rv == NL_OK ? nl_apply_done(a, NL_OUTCOME_OK, 1) : rv;
}

int nl_apply_group_set(struct nl_apply *a, const Group *m) {
    struct nl_table *table = &a->state->groups;
    return m->selection[0] == '\0' ? drop(a, table, m->name)
                                   : set(a, table, &m->base, m->name, nl_group_ok(m));
}

int nl_apply_job_set(struct nl_apply *a, const Job *m) {
    struct nl_table *table = &a->state->jobs;
    return m->spec == NULL ? drop(a, table, m->name)
                           : set(a, table, &m->base, m->name, nl_job_ok(m));
}
