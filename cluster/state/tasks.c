// Task records, their orders, and what a change of a task entails.

#include "cluster/state/internal.h"
#include "cluster/state/orphans.h"
#include "cluster/state/runs/kept.h"

static struct nl_task_rec *as_task(struct nl_rec *rec) {
    return NL_CONTAINER(rec, struct nl_task_rec, head);
}

static const struct nl_task *task_at(const struct nl_state *state, uint32_t slot) {
    return slot == NL_SLOT_NONE ? NULL : &nl_task_at(state, slot)->task;
}

static uint32_t slot_of(const struct nl_task *task) {
    return NL_CONTAINER(task, struct nl_task_rec, task)->head.slot;
}

void nl_task_rec_free(struct nl_state *state, void *record) {
    struct nl_task_rec *rec = record;
    nl_release(state, rec->task.spec);
    nl_release(state, rec->task.cancel_reason);
    nl_release(state, rec->task.request_id);
    nl_release(state, rec->task.reason);
    nl_release(state, rec->task.result);
    nl_release(state, rec->task.late_result);
    nl_release(state, rec->task.earlier);
    nl_release(state, rec->task.tail);
    nl_release(state, rec);
}

struct nl_task_rec *nl_task_at(const struct nl_state *state, uint32_t slot) {
    return as_task(nl_table_get(&state->tasks, slot));
}

struct nl_task_rec *nl_task_get(const struct nl_state *state, const char *id) {
    uint32_t slot = nl_table_find(&state->tasks, id);
    return slot == NL_SLOT_NONE ? NULL : nl_task_at(state, slot);
}

uint32_t nl_task_active_first(const struct nl_state *state, uint32_t agent_slot) {
    uint32_t root = nl_table_link(&state->agents, agent_slot)->active;
    return nl_order_first(&state->tasks, NL_ORDER_LIFE, root);
}

uint32_t nl_task_active_next(const struct nl_state *state, uint32_t slot) {
    return nl_order_next(&state->tasks, NL_ORDER_LIFE, slot);
}

struct nl_task_rec *nl_task_rec_new(const char *id) {
    size_t id_size = strlen(id) + 1;
    struct nl_task_rec *rec = calloc(1, sizeof *rec + id_size);
    if (rec != NULL) {
        memcpy(rec->id, id, id_size);
        rec->task.id = rec->id;
    }
    return rec;
}

int nl_task_insert_hashed(struct nl_state *state, struct nl_task_rec *rec, uint32_t agent_slot,
                          struct nl_sum hash) {
    const struct nl_task *task = &rec->task;
    int rv = nl_slot_numbers_reserve(&state->agent_tasks, agent_slot);
    uint32_t pattern = nl_task_id_pattern(task->id);
    rv = rv == NL_OK ? nl_slot_numbers_reserve(&state->id_patterns, pattern) : rv;
    rv = rv == NL_OK ? nl_slot_set_reserve(&state->lost_tasks, &state->tasks) : rv;
    rv = rv == NL_OK ? nl_table_add(state, &state->tasks, &rec->head, 0) : rv;
    if (rv != NL_OK) {
        return rv;
    }
    state->agent_tasks.at[agent_slot]++;
    state->id_patterns.at[pattern]++;
    nl_table_link(&state->tasks, rec->head.slot)->agent = agent_slot;
    nl_table_link(&state->tasks, rec->head.slot)->traits = nl_task_traits(task);
    nl_slot_set_put(&state->lost_tasks, rec->head.slot, nl_task_was_lost(task));
    nl_specs_add(state, rec);
    state->counts.tasks[task->state]++;
    state->counts.tasks_total++;
    state->counts.tasks_terminal += nl_task_is_terminal(task->state);
    state->counts.tasks_held += task->held && !nl_task_is_terminal(task->state);
    nl_table_link(&state->agents, agent_slot)->running += task->state == NL_TASK_RUNNING;
    nl_rehash(state, &rec->head, hash);
    return NL_OK;
}

int nl_task_insert(struct nl_state *state, struct nl_task_rec *rec, uint32_t agent_slot) {
    return nl_task_insert_hashed(state, rec, agent_slot, nl_hash_task(&rec->task));
}

uint64_t nl_task_order_key(const struct nl_task *task, enum nl_order_kind kind) {
    if (kind == NL_ORDER_ALL) {
        return task->created_ms;
    }
    return nl_task_is_terminal(task->state) ? task->finished_ms : task->order;
}

bool nl_task_has_failed(const struct nl_task *task) {
    return task->state == NL_TASK_FAILED || task->state == NL_TASK_TIMED_OUT;
}

uint32_t *nl_task_order_root(struct nl_state *state, const struct nl_task *task,
                             enum nl_order_kind kind) {
    if (kind == NL_ORDER_ALL) {
        return &state->tasks.root;
    }
    if (nl_task_is_kept(state, task)) {
        return &state->kept.tasks;
    }
    uint32_t agent = nl_table_link(&state->tasks, slot_of(task))->agent;
    return nl_task_has_failed(task)           ? &state->failed
           : nl_task_is_terminal(task->state) ? &state->finished
                                              : &nl_table_link(&state->agents, agent)->active;
}

void nl_task_order(struct nl_state *state, const struct nl_task *task, enum nl_order_kind kind) {
    uint32_t *root = nl_task_order_root(state, task, kind);
    nl_order_add(&state->tasks, kind, root, slot_of(task), nl_task_order_key(task, kind));
    state->kept.n_failed += root == &state->kept.tasks && nl_task_has_failed(task);
}

int nl_task_edit(struct nl_state *state, uint32_t slot, struct nl_task_rec **ret) {
    size_t size = sizeof(struct nl_task_rec) + strlen(nl_table_id(&state->tasks, slot)) + 1;
    struct nl_rec *head;
    int rv = nl_table_edit(state, &state->tasks, slot, size, &head);
    if (rv == NL_OK) {
        *ret = as_task(head);
        (*ret)->task.id = (*ret)->id;  // a copy's own
    }
    return rv;
}

// From its agent's active tasks to the finished ones.
static void retire(struct nl_state *state, struct nl_task_rec *rec, struct nl_agent_rec *agent) {
    uint32_t slot = rec->head.slot;
    uint32_t *active = &nl_table_link(&state->agents, agent->head.slot)->active;
    nl_order_remove(&state->tasks, NL_ORDER_LIFE, active, slot);
    rec->task.finished_ms = state->clock_ms;
    nl_retention_assign(state, &rec->task);
    nl_task_order(state, &rec->task, NL_ORDER_LIFE);
    state->counts.tasks_terminal++;
    state->counts.tasks_held -= rec->task.held;
    assert(state->counts.specs_active_bytes >= rec->task.spec_bytes);
    state->counts.specs_active_bytes -= rec->task.spec_bytes;
    agent->agent.tasks_active--;
    agent->agent.tasks_finished++;
}

int nl_task_commit(struct nl_apply *a, struct nl_task_rec *rec, enum nl_task_state old) {
    struct nl_state *state = a->state;
    struct nl_agent_rec *agent = NULL;
    uint32_t slot = nl_table_link(&state->tasks, rec->head.slot)->agent;
    if (nl_task_is_terminal(rec->task.state) && !nl_task_is_terminal(old)) {
        int rv = nl_agent_edit(state, slot, &agent);
        if (rv != NL_OK) {
            return rv;
        }
        retire(state, rec, agent);
    }
    assert(!nl_task_is_terminal(old) || rec->task.state == old);
    assert(state->counts.tasks[old] > 0);
    state->counts.tasks[old]--;
    state->counts.tasks[rec->task.state]++;
    struct nl_link *of_agent = nl_table_link(&state->agents, slot);
    of_agent->running -= old == NL_TASK_RUNNING;
    of_agent->running += rec->task.state == NL_TASK_RUNNING;
    nl_table_link(&state->tasks, rec->head.slot)->traits = nl_task_traits(&rec->task);
    nl_slot_set_put(&state->lost_tasks, rec->head.slot, nl_task_was_lost(&rec->task));
    if (rec->task.state != old) {
        rec->task.wait = NODELINK__V1__WAIT_KIND__WAIT_NONE;
        rec->task.wait_since_ms = 0;
    }
    rec->task.version++;
    nl_rehash(state, &rec->head, nl_hash_task(&rec->task));
    nl_emit_task(a, NL_EFFECT_TASK, &rec->task, old);
    if (agent != NULL) {
        nl_agent_commit(a, agent, agent->agent.connection);
        int rv = nl_retention_add(state, rec);
        return rv == NL_OK ? nl_runs_task_ended(a, &rec->task) : rv;
    }
    return NL_OK;
}

int nl_task_move(struct nl_apply *a, uint32_t slot, enum nl_task_state to, const char *reason) {
    struct nl_task_rec *rec;
    int rv = nl_task_edit(a->state, slot, &rec);
    if (rv == NL_OK) {
        rv = nl_text_replace(a->state, &rec->task.reason, reason);
    }
    if (rv != NL_OK) {
        return rv;
    }
    enum nl_task_state old = rec->task.state;
    assert(!nl_task_is_terminal(old));  // P3
    rec->task.state = to;
    return nl_task_commit(a, rec, old);
}

void nl_task_set_held(struct nl_state *state, struct nl_task *task, bool held) {
    state->counts.tasks_held -= task->held;
    state->counts.tasks_held += held;
    task->held = held;
}

int nl_tasks_each_active(struct nl_apply *a, int (*visit)(struct nl_apply *a, uint32_t slot)) {
    const struct nl_table *agents = &a->state->agents;
    int rv = NL_OK;
    uint32_t agent = nl_order_first(agents, NL_ORDER_ALL, agents->root);
    for (; rv == NL_OK && agent != NL_SLOT_NONE;
         agent = nl_order_next(agents, NL_ORDER_ALL, agent)) {
        uint32_t slot = nl_task_active_first(a->state, agent);
        while (rv == NL_OK && slot != NL_SLOT_NONE) {
            uint32_t next = nl_task_active_next(a->state, slot);
            rv = visit(a, slot);
            slot = next;
        }
    }
    return rv;
}

int nl_task_requeue(struct nl_apply *a, struct nl_task_rec *rec) {
    struct nl_state *state = a->state;
    uint32_t slot = rec->head.slot, agent_slot = nl_table_link(&state->tasks, slot)->agent;
    struct nl_agent_rec *agent;
    int rv = nl_agent_edit(state, agent_slot, &agent);
    if (rv != NL_OK) {
        return rv;
    }
    uint32_t *active = &nl_table_link(&state->agents, agent_slot)->active;
    nl_order_remove(&state->tasks, NL_ORDER_LIFE, active, slot);
    rec->task.order = agent->agent.next_order++;
    nl_task_order(state, &rec->task, NL_ORDER_LIFE);
    nl_agent_commit(a, agent, agent->agent.connection);
    return NL_OK;
}

int nl_task_remove(struct nl_apply *a, uint32_t slot) {
    struct nl_state *state = a->state;
    struct nl_task_rec *rec = nl_task_at(state, slot);
    assert(nl_task_is_terminal(rec->task.state));
    int rv = nl_grave_reserve(state);
    if (rv != NL_OK) {
        return rv;
    }
    uint32_t *root = nl_task_order_root(state, &rec->task, NL_ORDER_LIFE);
    uint32_t agent_slot = nl_table_link(&state->tasks, slot)->agent;
    nl_retention_remove(state, rec);  // while its id can be found by its slot
    nl_table_link(&state->tasks, slot)->traits = 0;
    rv = nl_table_remove(state, &state->tasks, slot);
    if (rv != NL_OK) {
        return rv;
    }
    nl_order_remove(&state->tasks, NL_ORDER_ALL, &state->tasks.root, slot);
    nl_order_remove(&state->tasks, NL_ORDER_LIFE, root, slot);
    state->kept.n_failed -= root == &state->kept.tasks && nl_task_has_failed(&rec->task);
    state->agent_tasks.at[agent_slot]--;
    state->id_patterns.at[nl_task_id_pattern(rec->task.id)]--;
    nl_slot_set_put(&state->lost_tasks, slot, false);
    assert(state->counts.tasks[rec->task.state] > 0 && state->counts.tasks_terminal > 0);
    state->counts.tasks[rec->task.state]--;
    state->counts.tasks_terminal--;
    state->counts.tasks_total--;
    nl_sum_sub(&state->sum, rec->head.hash);
    nl_emit_task(a, NL_EFFECT_TASK_PRUNED, &rec->task, rec->task.state);
    nl_task_rec_free(state, rec);
    return nl_gone_task_removed(state, agent_slot);
}

const struct nl_task *nl_state_task(const struct nl_state *state, const char *task_id) {
    return task_at(state, nl_table_find(&state->tasks, task_id));
}

const struct nl_task *nl_state_agent_task_next(const struct nl_state *state,
                                               const struct nl_agent *agent,
                                               const struct nl_task *after) {
    uint32_t agent_slot = NL_CONTAINER(agent, struct nl_agent_rec, agent)->head.slot;
    uint32_t slot = after == NULL ? nl_task_active_first(state, agent_slot)
                                  : nl_task_active_next(state, slot_of(after));
    return task_at(state, slot);
}

uint32_t nl_state_agent_running(const struct nl_state *state, const struct nl_agent *agent) {
    uint32_t slot = NL_CONTAINER(agent, struct nl_agent_rec, agent)->head.slot;
    return nl_table_link(&state->agents, slot)->running;
}

const struct nl_task *nl_state_task_next_older(const struct nl_state *state,
                                               const struct nl_task *after) {
    const struct nl_table *tasks = &state->tasks;
    uint32_t slot = after == NULL ? nl_order_last(tasks, NL_ORDER_ALL, tasks->root)
                                  : nl_order_prev(tasks, NL_ORDER_ALL, slot_of(after));
    return task_at(state, slot);
}

const struct nl_task *nl_state_task_older(const struct nl_state *state, uint64_t created_ms,
                                          const char *id) {
    const struct nl_table *tasks = &state->tasks;
    return task_at(state, nl_order_below(tasks, NL_ORDER_ALL, tasks->root, created_ms, id));
}

static uint64_t first_of(const struct nl_state *state, uint32_t root) {
    uint32_t slot = nl_order_first(&state->tasks, NL_ORDER_LIFE, root);
    return slot == NL_SLOT_NONE ? 0 : nl_task_at(state, slot)->task.finished_ms;
}

// 0 stands for no time.
static uint64_t earlier_ms(uint64_t a, uint64_t b) {
    return a == 0 || (b != 0 && b < a) ? b : a;
}

uint64_t nl_state_oldest_finished_ms(const struct nl_state *state) {
    uint64_t ms = earlier_ms(first_of(state, state->failed), first_of(state, state->finished));
    return earlier_ms(ms, first_of(state, state->kept.tasks));
}
