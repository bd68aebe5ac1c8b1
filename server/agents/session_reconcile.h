// Part of the session core. Finds out whether the agent has tasks that its Hello message does not
// list. Applies only to agents that support nodelink's protocol extensions.
#ifndef NODELINK_SERVER_AGENTS_SESSION_RECONCILE_H
#define NODELINK_SERVER_AGENTS_SESSION_RECONCILE_H

#include "server/agents/session_slots.h"

enum {
    // An agent holds back further results while this many are unacknowledged
    // (docs/internals/streams.md).
    SESSION_RESULTS_HELD_FROM = 64,
    SESSION_SURE_MS = 10000,  // time after the Welcome for the supervisor to report its starts
    SESSION_ASK_AGAIN_MS = 200,
    SESSION_CANCEL_AGAIN_MS = 2000,
};

// Starts reconciliation after the agent has registered. So far, the node knows only the tasks that
// the agent listed in its Hello message.
void session_reconcile_begin(struct nl_session_core *core, uint64_t now_ms,
                             const struct nl_agent *agent);
// Marks the task as uncertain and queries the agent with a ping. May return NL_ENOMEM.
int session_reconcile_add(struct nl_session_core *core, uint64_t now_ms, const struct nl_task *task,
                          enum slot_doubt doubt);
// Checks a task that this stream has not sent, but that the agent's previous node may have sent.
// Returns the milliseconds until that is known, or 0 if the task was certainly not sent.
uint64_t session_reconcile_unsent(struct nl_session_core *core, uint64_t now_ms,
                                  const struct nl_task *task);
// Call this when the agent reports on the task. The report proves that the agent has the task.
void session_reconcile_heard(struct nl_session_core *core, struct slot *slot);
// These record that the reconciliation ping was sent and that it was answered.
void session_reconcile_asked(struct nl_session_core *core);
void session_reconcile_pong(struct nl_session_core *core, uint64_t now_ms, uint64_t nonce);
// Decides the uncertain tasks once doubt.again_at_ms has passed.
void session_reconcile_judge(struct nl_session_core *core, uint64_t now_ms,
                             const struct nl_state *state);

#endif
