// Compares a stream with the cluster's state: whether it is still the agent's current stream, and
// what has become of its tasks.
#include <inttypes.h>
#include <string.h>

#include "common/base/crypto.h"
#include "common/base/err.h"
#include "server/agents/session_orphans.h"
#include "server/agents/session_reconcile.h"
#include "server/agents/session_reports.h"
#include "server/agents/session_slots.h"

bool nl_session_core_is_current(const struct nl_session_core *core, const struct nl_state *state) {
    const struct nl_agent *agent = nl_state_agent(state, core->config.agent_id);
    return agent != NULL && agent->epoch == core->epoch &&
           agent->connection == NL_AGENT_CONNECTED && agent->owner == core->config.node &&
           agent->owner_boot == core->config.node_boot;
}

bool session_token_valid(const struct nl_session_core *core, const struct nl_agent *agent) {
    bool valid = false;
    for (uint32_t i = 0; i < agent->tokens; i++) {
        valid |= nl_equal_const_time(agent->token_sha256[i], core->config.token_sha256, 32);
    }
    return valid;
}

void session_check(struct nl_session_core *core, const struct nl_state *state) {
    const struct nl_agent *agent = nl_state_agent(state, core->config.agent_id);
    if (agent == NULL || agent->epoch != core->epoch) {
        session_close(core, NL_RPC_ABORTED,
                      "replaced: the agent registered again (epoch %" PRIu64 ")",
                      agent != NULL ? agent->epoch : 0);
    } else if (!session_token_valid(core, agent)) {
        session_close(core, NL_RPC_UNAUTHENTICATED, "the agent's token was revoked");
    } else if (!nl_session_core_is_current(core, state)) {
        session_close(core, NL_RPC_ABORTED, "the cluster considers this stream dead (%s)",
                      nl_agent_connection_name(agent->connection));
    }
}

// ---- reconciliation --------------------------------------------------------

// Whether the cluster has done with this attempt of the agent's. task may be NULL.
static bool is_over(const struct nl_session_core *core, const struct nl_task *task,
                    uint32_t attempt) {
    return task == NULL || strcmp(task->spec->agent_id, core->config.agent_id) != 0 ||
           nl_task_is_terminal(task->state) || (core->config.extended && task->attempt != attempt);
}

// Whether the state has the agent's own result of it: its Hello is older than that.
static bool has_ended(const struct nl_task *task, uint32_t attempt) {
    const Nodelink__V1__AttemptRecord *earlier = nl_task_earlier(task, attempt);
    const Nodelink__V1__TaskResult *result = earlier != NULL            ? earlier->result
                                             : task->attempt == attempt ? task->result
                                                                        : NULL;
    return result != NULL && result->kind != NODELINK__V1__TASK_RESULT__KIND__LOST;
}

// The agent's journal against the state: what the cluster does not want any more is stopped, what
// it has recorded is acknowledged. What it still waits for comes with the result itself.
static int reconcile_ref(struct nl_session_core *core, const struct nl_state *state,
                         const Nodelink__V1__TaskRef *ref) {
    struct slot *slot = session_slot_get(core, ref->task_id, ref->attempt);
    if (slot == NULL) {
        return NL_ENOMEM;
    }
    const struct nl_task *task = nl_state_task(state, ref->task_id);
    bool ours = task != NULL && strcmp(task->spec->agent_id, core->config.agent_id) == 0;
    bool over = is_over(core, task, ref->attempt);
    slot->sent = true;
    if (ref->phase == NODELINK__V1__TASK_REF__PHASE__RUNNING &&
        !(ours && has_ended(task, ref->attempt))) {
        session_slot_set_busy(core, slot, true);
        session_report_started(slot);
        session_stop_if_unwanted(core, state, slot, task, over);
    } else if (!ours || (over && (task->result != NULL || task->attempt != ref->attempt))) {
        slot->ack_due = true;
        slot->ack_late = !ours || task->attempt != ref->attempt;
        session_slot_out(core, slot, true);
    }
    return NL_OK;
}

static int reconcile_hello(struct nl_session_core *core, const struct nl_state *state) {
    int rv = NL_OK;
    for (size_t i = 0; rv == NL_OK && i < core->hello->n_tasks; i++) {
        rv = reconcile_ref(core, state, core->hello->tasks[i]);
    }
    protobuf_c_message_free_unpacked(&core->hello->base, NULL);
    core->hello = NULL;
    return rv;
}

// After a snapshot, or when the log refused a start: tasks that this stream runs may have ended or
// been pruned, or go on with another attempt.
static void reconcile_slots(struct nl_session_core *core, const struct nl_state *state) {
    struct slot *slot, *tmp;
    core->had_untracked = false;
    HASH_ITER (hh, core->slots, slot, tmp) {
        const struct nl_task *task = nl_state_task(state, slot->id);
        bool over = is_over(core, task, slot->attempt);
        if (slot->sent) {
            session_stop_if_unwanted(core, state, slot, task, over);
        }
    }
}

// A stock agent may still bring word of a task of an earlier stream.
static int adopt_unknown(struct nl_session_core *core, const struct nl_task *task) {
    struct slot *slot = session_slot_get(core, task->id, task->attempt);
    if (slot == NULL) {
        return NL_ENOMEM;
    }
    slot->sent = true;
    session_slot_set_busy(core, slot, true);
    return NL_OK;
}

// `first`: right after the registration.
static int reconcile_tasks(struct nl_session_core *core, uint64_t now_ms,
                           const struct nl_state *state, bool first) {
    const struct nl_agent *agent = nl_state_agent(state, core->config.agent_id);
    const struct nl_task *task = NULL;
    int rv = NL_OK;
    while (rv == NL_OK && (task = nl_state_agent_task_next(state, agent, task)) != NULL) {
        bool sent = task->state == NL_TASK_RUNNING || task->state == NL_TASK_UNKNOWN;
        if (task->state == NL_TASK_UNKNOWN && !core->config.extended) {
            rv = adopt_unknown(core, task);
        } else if (sent && first) {
            rv = session_reconcile_add(core, now_ms, task, SLOT_RUNS_PERHAPS);
        } else if (task->cancel_requested && task->state == NL_TASK_DISPATCHED &&
                   task->epoch == core->epoch) {
            session_give_up(core, now_ms, task, SESSION_CANCELLED_UNSENT);
        }
    }
    return rv;
}

void session_reconcile(struct nl_session_core *core, uint64_t now_ms,
                       const struct nl_state *state) {
    session_check(core, state);
    if (core->state != NL_SESSION_ACTIVE) {
        return;
    }
    bool first = core->hello != NULL;
    int rv = NL_OK;
    if (first) {
        session_reconcile_begin(core, now_ms, nl_state_agent(state, core->config.agent_id));
        rv = reconcile_hello(core, state);
    }
    reconcile_slots(core, state);
    if (rv == NL_OK) {
        rv = reconcile_tasks(core, now_ms, state, first);
    }
    if (rv != NL_OK) {
        session_close(core, NL_RPC_RESOURCE_EXHAUSTED, "this node is out of memory");
    }
    core->pump_due = core->sweep_due = true;
}
