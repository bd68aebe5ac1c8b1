// Inside of the session core: tasks that the agent may have although its Hello does not name them,
// and what becomes of them. Only for agents with the extensions.
#ifndef NODELINK_SERVER_AGENTS_SESSION_RECONCILE_H
#define NODELINK_SERVER_AGENTS_SESSION_RECONCILE_H

#include "server/agents/session_slots.h"

enum {
    // Results that an agent has under way at once; it holds others back
    // (docs/internals/protocol.md).
    SESSION_RESULTS_HELD_FROM = 64,
    SESSION_SURE_MS = 10000,  // from the Welcome until a supervisor has said what it started
    SESSION_ASK_AGAIN_MS = 200,
    SESSION_CANCEL_AGAIN_MS = 2000,
};

// The agent is registered: nothing is known yet but its Hello.
void session_doubt_begin(struct nl_session_core *core, uint64_t now_ms,
                         const struct nl_agent *agent);
// This task is in doubt: the agent is asked. NL_ENOMEM.
int session_doubt_add(struct nl_session_core *core, uint64_t now_ms, const struct nl_task *task,
                      enum slot_doubt doubt);
// A task that this stream has not sent may be at the agent all the same, sent by the node before
// this one. Returns after how long that will be known, in ms; 0: it was not sent.
uint64_t session_doubt_unsent(struct nl_session_core *core, uint64_t now_ms,
                              const struct nl_task *task);
// The agent said something of it: it has it.
void session_doubt_heard(struct nl_session_core *core, struct slot *slot);
// The ping was sent / was answered.
void session_doubt_asked(struct nl_session_core *core);
void session_doubt_pong(struct nl_session_core *core, uint64_t now_ms, uint64_t nonce);
// Does what is due at doubt.again_at_ms.
void session_doubt_judge(struct nl_session_core *core, uint64_t now_ms,
                         const struct nl_state *state);

#endif
