// Tasks that the agent may have although its Hello does not name them.
//
// A Hello was true when it was written. Until the Welcome the node before this one went on to give
// the agent tasks, so a task that the cluster takes for running and the Hello does not name is not
// lost: it is in doubt. Behind the Welcome the agent says all that it knows, starts and results,
// and a Ping that was sent behind the Welcome is answered behind that. What it has not named by
// then it does not have. Released agents keep results beyond SESSION_RESULTS_HELD_FROM back until
// earlier ones are acknowledged: with so many under way the answer says nothing yet, and is asked
// for again.
//
// The same holds for a task that the node before this one may have sent and that nobody has seen
// start. To send it again is safe, its journal tells the agent what it has had; to say that it was
// never sent is not. A cancel of it goes to the agent, which knows. Where its deadline has passed
// the agent's supervisor is given SESSION_SURE_MS to say that it started it.
#include "server/agents/session_reconcile.h"

#include <utlist.h>

#include "common/base/err.h"

static uint64_t min_u64(uint64_t a, uint64_t b) {
    return a < b ? a : b;
}

static void ask(struct nl_session_core *core) {
    struct nl_session_reconcile *d = &core->doubt;
    if (d->asked || d->answered) {
        return;
    }
    d->asked = d->ask_due = true;
    d->nonce--;  // from the top: never that of a ping that only looks for life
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
                min_u64(core->doubt.again_at_ms, now_ms + SESSION_CANCEL_AGAIN_MS);
        }
        ask(core);
    }
    return NL_OK;
}

static uint64_t sure_at(const struct nl_session_reconcile *d) {
    return d->begun_at_ms + SESSION_SURE_MS;
}

uint64_t session_reconcile_unsent(struct nl_session_core *core, uint64_t now_ms,
                                  const struct nl_task *task) {
    struct nl_session_reconcile *d = &core->doubt;
    if (!core->config.extended || task->dispatched_ms > d->connected_ms ||
        (d->answered && now_ms >= sure_at(d))) {
        return 0;
    }
    ask(core);
    return now_ms < sure_at(d) ? sure_at(d) - now_ms : SESSION_ASK_AGAIN_MS;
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

static void lose(struct nl_session_core *core, struct slot *slot, const struct nl_task *task) {
    bool replaced = nl_task_had_other_journal(task);
    slot->doubt = SLOT_SURE;
    if (session_slot_judge(core, slot, NODELINK__V1__TASK_RESULT__KIND__LOST,
                           replaced ? NL_REASON_OTHER_JOURNAL : NL_REASON_NO_RECORD) != NL_OK) {
        session_close(core, NL_RPC_RESOURCE_EXHAUSTED, "this node is out of memory");
    }
}

// The time at which this one is to be looked at again; UINT64_MAX: it is settled.
static uint64_t judge_slot(struct nl_session_core *core, uint64_t now_ms, struct slot *slot,
                           const struct nl_task *task) {
    if (task == NULL || nl_task_is_terminal(task->state) || task->attempt != slot->attempt) {
        slot->doubt = SLOT_SURE;
        session_slot_set_busy(core, slot, false);
        session_slot_settle(core, slot);
        return UINT64_MAX;
    }
    if (slot->doubt == SLOT_CANCEL_DECIDES) {
        if (now_ms >= slot->doubted_at_ms + SESSION_CANCEL_AGAIN_MS) {
            // An agent without its supervisor passes over a cancel of what it does not know.
            slot->cancel_sent = false;
            slot->doubted_at_ms = now_ms;
            session_slot_cancel(core, slot);
        }
        return slot->doubted_at_ms + SESSION_CANCEL_AGAIN_MS;
    }
    if (task->started_ms == 0 && now_ms < sure_at(&core->doubt)) {
        return sure_at(&core->doubt);
    }
    lose(core, slot, task);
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
        ask(core);
        return;
    }
    struct slot *slot, *tmp;
    HASH_ITER (hh, core->slots, slot, tmp) {
        if (slot->doubt != SLOT_SURE) {
            d->again_at_ms = min_u64(
                d->again_at_ms, judge_slot(core, now_ms, slot, nl_state_task(state, slot->id)));
        }
    }
}
