// Agent records.

#include "cluster/state/internal.h"
#include "cluster/state/notify_internal.h"
#include "common/proto/facts.h"

static struct nl_agent_rec *as_agent(struct nl_rec *rec) {
    return NL_CONTAINER(rec, struct nl_agent_rec, head);
}

void nl_agent_rec_free(struct nl_state *state, void *record) {
    struct nl_agent_rec *rec = record;
    struct nl_agent *agent = &rec->agent;
#define RELEASE(name) nl_release(state, agent->name);
    NL_AGENT_TEXTS(RELEASE)
#undef RELEASE
    nl_release(state, agent->address);
    nl_release(state, agent->labels);
    nl_release(state, agent->set_labels);
    nl_release(state, agent->all_labels);
    nl_release(state, agent->disconnect_reason);
    nl_release(state, agent->paused);
    nl_release(state, agent->host_boot_id);
    nl_release(state, agent->join_token);
    nl_release(state, agent->facts);
    nl_release(state, agent->machines);
    nl_release(state, agent->sealing_certificate);
    nl_release(state, rec);
}

struct nl_agent_rec *nl_agent_get(const struct nl_state *state, const char *id) {
    uint32_t slot = nl_table_find(&state->agents, id);
    return slot == NL_SLOT_NONE ? NULL : as_agent(nl_table_get(&state->agents, slot));
}

int nl_agent_add(struct nl_state *state, const char *id, struct nl_agent_rec **ret) {
    size_t id_size = strlen(id) + 1;
    struct nl_agent_rec *rec = calloc(1, sizeof *rec + id_size);
    if (rec == NULL) {
        return NL_ENOMEM;
    }
    memcpy(rec->id, id, id_size);
    rec->agent.id = rec->id;
    rec->agent.connection = NL_AGENT_NEVER_CONNECTED;
    int rv = nl_table_add(state, &state->agents, &rec->head, 0);
    if (rv != NL_OK) {
        free(rec);
        return rv;
    }
    nl_order_add(&state->agents, NL_ORDER_ALL, &state->agents.root, rec->head.slot, 0);
    *ret = rec;
    return NL_OK;
}

int nl_agent_edit(struct nl_state *state, uint32_t slot, struct nl_agent_rec **ret) {
    size_t size = sizeof(struct nl_agent_rec) + strlen(nl_table_id(&state->agents, slot)) + 1;
    struct nl_rec *head;
    int rv = nl_table_edit(state, &state->agents, slot, size, &head);
    if (rv == NL_OK) {
        *ret = as_agent(head);
        (*ret)->agent.id = (*ret)->id;  // a copy's own
    }
    return rv;
}

void nl_agent_count(struct nl_state *state, struct nl_agent *agent, enum nl_agent_connection old) {
    bool was_there = old != 0 && old != NL_AGENT_DELETED;
    bool is_there = agent->connection != NL_AGENT_DELETED;
    state->counts.agents[old] -= old != 0;
    state->counts.agents[agent->connection]++;
    state->counts.agents_total += is_there;
    state->counts.agents_total -= was_there;
    state->counts.agents_held += agent->held;
    state->counts.agents_held -= agent->counted_held;
    agent->counted_held = agent->held;
    struct nl_agent_rec *rec = NL_CONTAINER(agent, struct nl_agent_rec, agent);
    state->agents.changes += was_there != is_there || rec->has_token != (agent->tokens > 0);
    rec->has_token = agent->tokens > 0;
    nl_fleet_index_update(state, rec);
}

void nl_agent_commit(struct nl_apply *a, struct nl_agent_rec *rec, enum nl_agent_connection old) {
    struct nl_state *state = a->state;
    if (nl_notify_agent(state, &rec->agent) != NL_OK) {
        a->failed = NL_ENOMEM;
    }
    nl_agent_count(state, &rec->agent, old);
    nl_rehash_record(state, &state->agents, &rec->head);
    nl_emit_agent(a, &rec->agent, old);
}

int nl_agent_disconnect(struct nl_apply *a, uint32_t slot, const char *reason) {
    struct nl_agent_rec *rec;
    int rv = nl_agent_edit(a->state, slot, &rec);
    if (rv == NL_OK) {
        rv = nl_text_replace(a->state, &rec->agent.disconnect_reason, reason);
    }
    if (rv != NL_OK) {
        return rv;
    }
    assert(rec->agent.connection == NL_AGENT_CONNECTED);
    rec->agent.connection = NL_AGENT_DISCONNECTED;
    a->old_owner = rec->agent.owner;
    rec->agent.owner = 0;
    rec->agent.owner_boot = 0;
    rec->agent.disconnected_ms = a->state->clock_ms;
    nl_agent_commit(a, rec, NL_AGENT_CONNECTED);
    return NL_OK;
}

const struct nl_agent *nl_state_agent(const struct nl_state *state, const char *agent_id) {
    struct nl_agent_rec *rec = nl_agent_get(state, agent_id);
    return rec == NULL ? NULL : &rec->agent;
}

static const struct nl_agent *first_present(const struct nl_table *agents, uint32_t slot) {
    while (slot != NL_SLOT_NONE &&
           as_agent(nl_table_get(agents, slot))->agent.connection == NL_AGENT_DELETED) {
        slot = nl_order_next(agents, NL_ORDER_ALL, slot);
    }
    return slot == NL_SLOT_NONE ? NULL : &as_agent(nl_table_get(agents, slot))->agent;
}

const struct nl_agent *nl_state_agent_next(const struct nl_state *state, const char *after_id) {
    const struct nl_table *agents = &state->agents;
    const char *after = after_id != NULL && after_id[0] != '\0' ? after_id : NULL;
    return first_present(agents, nl_table_after(agents, NL_ORDER_ALL, agents->root, after));
}

const struct nl_agent *nl_state_agent_after(const struct nl_state *state,
                                            const struct nl_agent *agent) {
    if (agent == NULL) {
        return nl_state_agent_next(state, NULL);
    }
    uint32_t slot = NL_CONTAINER(agent, struct nl_agent_rec, agent)->head.slot;
    return first_present(&state->agents, nl_order_next(&state->agents, NL_ORDER_ALL, slot));
}

struct nl_agent_rec *nl_agent_present(const struct nl_state *state, const char *id) {
    struct nl_agent_rec *rec = nl_agent_get(state, id);
    return rec != NULL && rec->agent.connection != NL_AGENT_DELETED ? rec : NULL;
}

int nl_agent_set_facts(struct nl_state *state, struct nl_agent *agent,
                       const Nodelink__V1__HostFacts *facts) {
    Nodelink__V1__HostFacts *copy = NULL;
    if (facts != NULL) {
        Nodelink__V1__HostFacts known = *facts;
        known.base.n_unknown_fields = 0;
        known.base.unknown_fields = NULL;
        if (!nl_state_has_plans(state)) {
            nl_facts_clear_status(&known);
        }
        if (!nl_state_has(state, NL_FEATURE_AGENT_STATUS)) {
            known.sh = known.disk_error = (char *)protobuf_c_empty_string;
        }
        copy = nl_message_compact(&known.base);
        if (copy == NULL) {
            return NL_ENOMEM;
        }
    }
    nl_release(state, agent->facts);
    agent->facts = copy;
    return NL_OK;
}

struct nl_scope_version nl_state_scope_version(const struct nl_state *state) {
    return (struct nl_scope_version){state->swaps, state->agents.changes + state->access.changes +
                                                       state->groups.changes + state->jobs.changes};
}

// ---- labels ----

Nodelink__V1__Label **nl_agent_labels(const struct nl_agent *agent, size_t *ret_n) {
    *ret_n = agent->n_set_labels > 0 ? agent->n_all_labels : agent->n_labels;
    return agent->n_set_labels > 0 ? agent->all_labels : agent->labels;
}

static bool is_outranked(const struct nl_agent *agent, const Nodelink__V1__Label *label) {
    for (size_t i = 0; i < agent->n_set_labels; i++) {
        if (strcmp(agent->set_labels[i]->key, label->key) == 0) {
            return true;
        }
    }
    return false;
}

int nl_agent_join_labels(struct nl_state *state, struct nl_agent *agent) {
    Nodelink__V1__Label **all = NULL, **borrowed;
    size_t n = 0;
    int rv = NL_OK;
    state->agents.changes++;
    if (agent->n_set_labels > 0) {
        borrowed = malloc((agent->n_labels + agent->n_set_labels) * sizeof *borrowed);
        if (borrowed == NULL) {
            return NL_ENOMEM;
        }
        for (size_t i = 0; i < agent->n_labels; i++) {
            if (!is_outranked(agent, agent->labels[i])) {
                borrowed[n++] = agent->labels[i];
            }
        }
        for (size_t i = 0; i < agent->n_set_labels; i++) {
            borrowed[n++] = agent->set_labels[i];
        }
        rv = nl_labels_compact(borrowed, n, &all);
        free(borrowed);
    }
    if (rv == NL_OK) {
        nl_release(state, agent->all_labels);
        agent->all_labels = all;
        agent->n_all_labels = n;
    }
    return rv;
}
