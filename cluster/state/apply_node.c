// NodeUp, NodeDown, NodeRemove, NodeReport.

#include "cluster/state/internal.h"
#include "cluster/state/notify_internal.h"

// Disconnects the agents that this node owned under a boot below `boot_below`.
static int disconnect_agents(struct nl_apply *a, uint64_t node, uint64_t boot_below,
                             const char *reason) {
    const struct nl_table *agents = &a->state->agents;
    uint32_t slot = nl_order_first(agents, NL_ORDER_ALL, agents->root);
    for (; slot != NL_SLOT_NONE; slot = nl_order_next(agents, NL_ORDER_ALL, slot)) {
        const struct nl_agent *agent =
            &NL_CONTAINER(nl_table_get(agents, slot), struct nl_agent_rec, head)->agent;
        if (agent->owner != node || agent->owner_boot >= boot_below) {
            continue;
        }
        int rv = nl_agent_disconnect(a, slot, reason);
        if (rv != NL_OK) {
            return rv;
        }
    }
    return NL_OK;
}

static int node_open(struct nl_state *state, uint64_t id, struct nl_node_rec **ret) {
    return nl_state_node(state, id) == NULL ? nl_node_add(state, id, ret)
                                            : nl_node_edit(state, id, ret);
}

int nl_apply_node_up(struct nl_apply *a, const Nodelink__V1__NodeUp *m) {
    const struct nl_node *known = nl_state_node(a->state, m->node);
    if (m->node == 0) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    if (known != NULL && m->node_boot < known->boot) {
        return nl_apply_done(a, NL_OUTCOME_STALE, 0);
    }
    bool was_down = known != NULL && !known->up;
    struct nl_node_rec *rec;
    int rv = node_open(a->state, m->node, &rec);
    if (rv != NL_OK || (rv = nl_text_replace(a->state, &rec->node.name, m->name)) != NL_OK ||
        (rv = nl_text_replace(a->state, &rec->node.grpc_address, m->grpc_address)) != NL_OK ||
        (rv = nl_text_replace(a->state, &rec->node.version, m->version)) != NL_OK) {
        return rv;
    }
    rec->node.boot = m->node_boot;
    rec->node.up = true;
    nl_node_commit(a, rec);
    rv = was_down ? nl_notify_node(a->state, &rec->node, NL_NODE_RECOVERED) : NL_OK;
    rv = rv == NL_OK ? disconnect_agents(a, m->node, m->node_boot, "the node restarted") : rv;
    return rv == NL_OK ? nl_apply_done(a, NL_OUTCOME_OK, 0) : rv;
}

// Its agents first: they are away from now on.
static int take_down(struct nl_apply *a, uint64_t node, const char *reason) {
    struct nl_node_rec *rec;
    int rv = nl_node_edit(a->state, node, &rec);
    if (rv != NL_OK) {
        return rv;
    }
    rec->node.up = false;
    nl_node_commit(a, rec);
    return disconnect_agents(a, node, UINT64_MAX, reason);
}

int nl_apply_node_down(struct nl_apply *a, const Nodelink__V1__NodeDown *m) {
    const struct nl_node *known = nl_state_node(a->state, m->node);
    if (known == NULL || known->boot != m->node_boot || !known->up) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, 0);
    }
    int rv = nl_notify_node(a->state, known, NL_NODE_LOST);
    rv = rv == NL_OK ? take_down(a, m->node, "the node is down") : rv;
    return rv == NL_OK ? nl_apply_done(a, NL_OUTCOME_OK, 0) : rv;
}

int nl_apply_node_remove(struct nl_apply *a, const Nodelink__V1__NodeRemove *m) {
    if (m->node == 0 || m->node == a->command->proposer) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    bool known = nl_state_node(a->state, m->node) != NULL;
    int rv = known ? take_down(a, m->node, "the node was removed") : NL_OK;
    if (rv == NL_OK && known) {
        rv = nl_notify_node(a->state, nl_state_node(a->state, m->node), NL_NODE_REMOVED);
    }
    if (rv == NL_OK && known) {
        rv = nl_table_delete(a->state, &a->state->nodes, nl_order_find(&a->state->nodes, m->node));
    }
    rv = rv == NL_OK ? nl_dedup_retire(a->state, m->node) : rv;
    return rv == NL_OK ? nl_apply_done(a, known ? NL_OUTCOME_OK : NL_OUTCOME_NOTHING, 0) : rv;
}

int nl_apply_node_report(struct nl_apply *a, const Nodelink__V1__NodeReport *m) {
    struct nl_node_rec *rec;
    if (nl_state_node(a->state, m->node) == NULL || !nl_state_has_plans(a->state)) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, 0);
    }
    int rv = nl_node_edit(a->state, m->node, &rec);
    if (rv != NL_OK) {
        return rv;
    }
    struct nl_node *node = &rec->node;
    if (m->backup_failing != node->backup_failing) {
        const char *type = m->backup_failing ? NL_NOTIFY_BACKUP_FAILED : NL_NOTIFY_BACKUP_RECOVERED;
        rv = nl_notify_node_health(a->state, node, type, m->backup_text);
    }
    if (rv == NL_OK && m->certificate_days != node->certificate_days) {
        const char *type = m->certificate_days != 0 ? NL_NOTIFY_CERTIFICATE_EXPIRING
                                                    : NL_NOTIFY_CERTIFICATE_RENEWED;
        rv = nl_notify_node_health(a->state, node, type, m->certificate_text);
    }
    node->backup_failing = m->backup_failing;
    node->certificate_days = m->certificate_days;
    nl_rehash_record(a->state, &a->state->nodes, &rec->head);  // it neither went up nor down
    return rv == NL_OK ? nl_apply_done(a, NL_OUTCOME_OK, 0) : rv;
}
