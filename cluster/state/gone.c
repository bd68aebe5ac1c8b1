// Removes the records of deleted agents. A task refers to its agent's record, so that record must
// outlive all its tasks. All of them ended before the agent was deleted. The record can therefore
// be removed once the oldest remaining task ended after that deletion.
//
// Orphans, and the tasks that a schedule keeps (runs/kept.c), can stay for any length of time.
// These hold back only the record of their own agent. From feature version 17 on, a record is also
// removed with its last task.

#include "cluster/state/internal.h"
#include "cluster/state/orphans.h"

static int reserve_list_entry(struct nl_gone *gone) {
    if (gone->first > 0 && gone->first + gone->count == gone->cap) {
        memmove(gone->list, gone->list + gone->first, gone->count * sizeof *gone->list);
        gone->first = 0;
    }
    if (gone->first + gone->count < gone->cap) {
        return NL_OK;
    }
    uint32_t cap = gone->cap == 0 ? 16 : 2 * gone->cap;
    struct nl_gone_at *list = realloc(gone->list, cap * sizeof *list);
    if (list == NULL) {
        return NL_ENOMEM;
    }
    gone->list = list;
    gone->cap = cap;
    return NL_OK;
}

int nl_gone_push(struct nl_state *state, const struct nl_agent_rec *rec) {
    struct nl_gone *gone = &state->gone;
    int rv = reserve_list_entry(gone);
    if (rv == NL_OK) {
        gone->list[gone->first + gone->count++] =
            (struct nl_gone_at){rec->agent.disconnected_ms, rec->head.slot};
    }
    return rv;
}

static int compare_deletion_times(const void *x, const void *y) {
    const struct nl_gone_at *a = x, *b = y;
    return (a->deleted_ms > b->deleted_ms) - (a->deleted_ms < b->deleted_ms);
}

void nl_gone_sort(struct nl_gone *gone) {
    if (gone->count > 1) {
        qsort(gone->list + gone->first, gone->count, sizeof *gone->list, compare_deletion_times);
    }
}

static bool has_tasks(const struct nl_state *state, uint32_t slot) {
    return slot < state->agent_tasks.cap && state->agent_tasks.at[slot] > 0;
}

// Skips an agent that was recreated since its deletion. If it was then deleted again, it has
// another entry in the list.
static int remove_agent(struct nl_state *state, const struct nl_gone_at *at) {
    struct nl_rec *head = nl_table_get(&state->agents, at->slot);
    struct nl_agent_rec *rec = head == NULL ? NULL : NL_CONTAINER(head, struct nl_agent_rec, head);
    if (rec == NULL || rec->agent.connection != NL_AGENT_DELETED ||
        rec->agent.disconnected_ms != at->deleted_ms ||
        (nl_state_has(state, NL_FEATURE_KEPT_RUNS) && has_tasks(state, at->slot))) {
        return NL_OK;
    }
    state->counts.agents[NL_AGENT_DELETED]--;
    return nl_table_delete(state, &state->agents, at->slot);
}

// Returns the end time of the first task under `root` that can expire, or UINT64_MAX.
static uint64_t oldest_expiring_ms(const struct nl_state *state, uint32_t root) {
    uint32_t slot =
        nl_orphans_skip_tasks(state, nl_order_first(&state->tasks, NL_ORDER_LIFE, root));
    return slot == NL_SLOT_NONE ? UINT64_MAX : nl_task_at(state, slot)->task.finished_ms;
}

int nl_gone_sweep(struct nl_state *state) {
    struct nl_gone *gone = &state->gone;
    uint64_t failed = oldest_expiring_ms(state, state->failed);
    uint64_t finished = oldest_expiring_ms(state, state->finished);
    uint64_t oldest = failed < finished ? failed : finished;
    int rv = NL_OK;
    while (rv == NL_OK && gone->count > 0 && gone->list[gone->first].deleted_ms < oldest) {
        rv = remove_agent(state, &gone->list[gone->first]);
        gone->first++;
        gone->count--;
    }
    return rv;
}

int nl_gone_task_removed(struct nl_state *state, uint32_t agent_slot) {
    const struct nl_agent_rec *rec =
        NL_CONTAINER(nl_table_get(&state->agents, agent_slot), struct nl_agent_rec, head);
    const struct nl_gone_at at = {rec->agent.disconnected_ms, agent_slot};
    return nl_state_has(state, NL_FEATURE_KEPT_RUNS) ? remove_agent(state, &at) : NL_OK;
}
