// Lets the acknowledgement of a short command wait for the stream's next message. Part of the
// session core. See "Short commands" in docs/internals/streams.md.
#ifndef NODELINK_SERVER_AGENTS_SESSION_HELD_ACK_H
#define NODELINK_SERVER_AGENTS_SESSION_HELD_ACK_H

#include "server/agents/session_core.h"

// Moves the acknowledgement that is due next to `held_ack`, if it can wait.
void session_hold_ack(struct nl_session_core *core, uint64_t now_ms, const struct nl_state *state);
void session_free_held_ack(struct nl_session_core *core);

#endif
