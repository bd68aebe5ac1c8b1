#include "cluster/state/fleet.h"

#include "cluster/state/internal.h"
#include "common/proto/outdated.h"

// Returns the node's entry, or else a free one. Returns NULL if more nodes have agents than any
// cluster has members.
static struct nl_owner_count *find_owner(struct nl_fleet_index *fleet, uint64_t node_id) {
    struct nl_owner_count *unused = NULL;
    for (size_t i = 0; i < NL_OWNERS_MAX; i++) {
        if (fleet->owners[i].node == node_id) {
            return &fleet->owners[i];
        }
        if (unused == NULL && fleet->owners[i].agents == 0) {
            unused = &fleet->owners[i];
        }
    }
    return unused;
}

static void count_owner(struct nl_fleet_index *fleet, struct nl_agent_rec *rec) {
    struct nl_owner_count *entry;
    if (rec->counted_owner == rec->agent.owner) {
        return;
    }
    if (rec->counted_owner != 0) {
        entry = find_owner(fleet, rec->counted_owner);
        assert(entry != NULL && entry->agents > 0);
        entry->agents--;
        rec->counted_owner = 0;
    }
    entry = rec->agent.owner != 0 ? find_owner(fleet, rec->agent.owner) : NULL;
    if (entry != NULL) {
        entry->node = rec->counted_owner = rec->agent.owner;
        entry->agents++;
    }
}

static bool is_troubled(const struct nl_agent *agent) {
    const Nodelink__V1__HostFacts *facts = agent->facts;
    bool reports_problem = facts != NULL && (facts->disk_low || facts->config_error[0] != '\0' ||
                                             facts->disk_error[0] != '\0');
    return agent->connection == NL_AGENT_CONNECTED &&
           (reports_problem || nl_version_is_outdated(agent->version));
}

void nl_fleet_index_update(struct nl_state *state, struct nl_agent_rec *rec) {
    count_owner(&state->fleet, rec);
    bool troubled = is_troubled(&rec->agent);
    if (troubled && !rec->troubled) {
        nl_order_add(&state->agents, NL_ORDER_LIFE, &state->fleet.troubled, rec->head.slot, 0);
    } else if (!troubled && rec->troubled) {
        nl_order_remove(&state->agents, NL_ORDER_LIFE, &state->fleet.troubled, rec->head.slot);
    }
    rec->troubled = troubled;
}

uint64_t nl_state_node_agents(const struct nl_state *state, uint64_t node_id) {
    for (size_t i = 0; i < NL_OWNERS_MAX; i++) {
        if (state->fleet.owners[i].node == node_id) {
            return state->fleet.owners[i].agents;
        }
    }
    return 0;
}

const struct nl_agent *nl_state_troubled_next(const struct nl_state *state,
                                              const struct nl_agent *after) {
    const struct nl_table *agents = &state->agents;
    uint32_t slot;
    if (after == NULL) {
        slot = nl_order_first(agents, NL_ORDER_LIFE, state->fleet.troubled);
    } else {
        const struct nl_agent_rec *rec = NL_CONTAINER(after, struct nl_agent_rec, agent);
        assert(rec->troubled);
        slot = nl_order_next(agents, NL_ORDER_LIFE, rec->head.slot);
    }
    if (slot == NL_SLOT_NONE) {
        return NULL;
    }
    return &NL_CONTAINER(nl_table_get(agents, slot), struct nl_agent_rec, head)->agent;
}
