// Reconciles tasks that the agent may have although its Hello does not list them.
//
// A Hello can be outdated, because the agent's previous node may have kept sending it tasks until
// this node's Welcome. A task that the cluster considers running and that the Hello omits is
// therefore uncertain, not lost. After the Welcome, the agent reports all starts and results that
// it knows, and only then answers a Ping sent after the Welcome. A task that it has not reported by
// then is one that it does not have. Released agents hold back results beyond
// SESSION_RESULTS_HELD_FROM until earlier ones are acknowledged. While that many are outstanding,
// the answer proves nothing and the Ping is repeated.
//
// The same applies to a task that the previous node may have sent and whose start nobody has seen.
// Sending it again is safe, because the agent's journal detects duplicates. Declaring that it was
// never sent is not safe. A cancel of such a task goes to the agent, which knows the truth. If the
// task's deadline has passed, the agent's supervisor gets SESSION_SURE_MS to report that it started
// the task.
#include "server/agents/session_reconcile.h"

#include <sys/param.h>
#include <utlist.h>

#include "cluster/state/other_machine.h"
#include "common/base/err.h"

static void request_reconcile_ping(struct nl_session_core *core) {
    struct nl_session_reconcile *d = &core->doubt;
    if (d->asked || d->answered) {
        return;
    }
    d->asked = d->ask_due = true;
    // A keepalive ping never has this nonce, because this one counts down from the maximum.
    d->nonce--;
}

// ---- after the registration ------------------------------------------------

void session_reconcile_begin(struct nl_session_core *core, uint64_t now_ms,
                             const struct nl_agent *agent) {
    core->doubt = (struct nl_session_reconcile){
        .connected_ms = agent->connected_ms, .begun_at_ms = now_ms, .again_at_ms = UINT64_MAX};
}

int session_reconcile_add(struct nl_session_core *core, uint64_t now_ms, const struct nl_task *task,
                          enum slot_doubt doubt) {
    struct slot *slot = session_slot_get(core, task->id, task->attempt);
    if (slot == NULL) {
        return NL_ENOMEM;
    }
    if (!slot->sent && !slot->withdrawn) {
        slot->sent = true;
        session_slot_set_busy(core, slot, true);
        slot->doubt = doubt;
        slot->doubted_at_ms = now_ms;
        if (doubt == SLOT_CANCEL_DECIDES) {
            session_slot_cancel(core, slot);
            core->doubt.again_at_ms =
                MIN(core->doubt.again_at_ms, now_ms + SESSION_CANCEL_AGAIN_MS);
        }
        request_reconcile_ping(core);
    }
    return NL_OK;
}

static uint64_t start_report_deadline(const struct nl_session_reconcile *d) {
    return d->begun_at_ms + SESSION_SURE_MS;
}

uint64_t session_reconcile_unsent(struct nl_session_core *core, uint64_t now_ms,
                                  const struct nl_task *task) {
    struct nl_session_reconcile *d = &core->doubt;
    if (!core->config.extended || task->dispatched_ms > d->connected_ms ||
        (d->answered && now_ms >= start_report_deadline(d))) {
        return 0;
    }
    request_reconcile_ping(core);
    return now_ms < start_report_deadline(d) ? start_report_deadline(d) - now_ms
                                             : SESSION_ASK_AGAIN_MS;
}

// ---- the agent's answer ----------------------------------------------------

void session_reconcile_heard(struct nl_session_core *core, struct slot *slot) {
    slot->doubt = SLOT_SURE;
    if (slot->cancel_held) {
        slot->cancel_held = false;
        session_slot_cancel(core, slot);
    }
}

void session_reconcile_asked(struct nl_session_core *core) {
    const struct slot *slot;
    core->doubt.ask_due = false;
    core->doubt.results = core->n_finishing;
    DL_FOREACH2(core->outs, slot, out_next) {
        core->doubt.results += slot->ack_due;
    }
}

void session_reconcile_pong(struct nl_session_core *core, uint64_t now_ms, uint64_t nonce) {
    struct nl_session_reconcile *d = &core->doubt;
    if (!d->asked || d->ask_due || d->answered || nonce != d->nonce) {
        return;
    }
    d->answered = d->results < SESSION_RESULTS_HELD_FROM;
    d->asked = d->answered;
    d->again_at_ms = d->answered ? now_ms : now_ms + SESSION_ASK_AGAIN_MS;
}

// ---- the verdict -----------------------------------------------------------

static void declare_task_lost(struct nl_session_core *core, struct slot *slot,
                              const struct nl_task *task) {
    const char *reason = nl_task_other_journal_reason(task);
    slot->doubt = SLOT_SURE;
    if (session_slot_judge(core, slot, NODELINK__V1__TASK_RESULT__KIND__LOST,
                           reason != NULL ? reason : NL_REASON_NO_RECORD) != NL_OK) {
        session_close(core, NL_RPC_RESOURCE_EXHAUSTED, "this node is out of memory");
    }
}

// Tries to decide an uncertain task. Returns when to check it again, or UINT64_MAX if it is
// decided.
static uint64_t resolve_uncertain_task(struct nl_session_core *core, uint64_t now_ms,
                                       struct slot *slot, const struct nl_task *task) {
    if (task == NULL || nl_task_is_terminal(task->state) || task->attempt != slot->attempt) {
        slot->doubt = SLOT_SURE;
        session_slot_set_busy(core, slot, false);
        session_slot_settle(core, slot);
        return UINT64_MAX;
    }
    if (slot->doubt == SLOT_CANCEL_DECIDES) {
        if (now_ms >= slot->doubted_at_ms + SESSION_CANCEL_AGAIN_MS) {
            // Repeat the cancel, because an agent that is cut off from its supervisor ignores the
            // cancel of a task that it does not know.
            slot->cancel_sent = false;
            slot->doubted_at_ms = now_ms;
            session_slot_cancel(core, slot);
        }
        return slot->doubted_at_ms + SESSION_CANCEL_AGAIN_MS;
    }
    if (task->started_ms == 0 && now_ms < start_report_deadline(&core->doubt)) {
        return start_report_deadline(&core->doubt);
    }
    declare_task_lost(core, slot, task);
    return UINT64_MAX;
}

void session_reconcile_judge(struct nl_session_core *core, uint64_t now_ms,
                             const struct nl_state *state) {
    struct nl_session_reconcile *d = &core->doubt;
    if (now_ms < d->again_at_ms) {
        return;
    }
    d->again_at_ms = UINT64_MAX;
    if (!d->answered) {
        request_reconcile_ping(core);
        return;
    }
    struct slot *slot, *tmp;
    HASH_ITER (hh, core->slots, slot, tmp) {
        if (slot->doubt != SLOT_SURE) {
            const struct nl_task *task = nl_state_task(state, slot->id);
            uint64_t at_ms = resolve_uncertain_task(core, now_ms, slot, task);
            d->again_at_ms = MIN(d->again_at_ms, at_ms);
        }
    }
}
