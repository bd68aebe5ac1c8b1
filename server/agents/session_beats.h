// The heartbeats and the silence timeout of an agent's stream. Part of the session core.
#ifndef NODELINK_SERVER_AGENTS_SESSION_BEATS_H
#define NODELINK_SERVER_AGENTS_SESSION_BEATS_H

#include "server/agents/session_core.h"

// Returns the usual heartbeat interval, or 0 if the agent takes no heartbeats.
uint64_t session_beat_ms(const struct nl_session_core *core);

// Adopts the slow interval to which the agent has returned. False: the stream does not qualify.
bool session_beats_resume_slow(struct nl_session_core *core, uint64_t now_ms, uint64_t interval_ms);

void session_beats_heard(struct nl_session_core *core, uint64_t now_ms);
void session_beats_sent(struct nl_session_core *core, uint64_t now_ms,
                        const Nodelink__V1__TaskRequest *frame);

// Sets the frame of a heartbeat. It is empty unless it announces another interval.
void session_beats_fill_beat(const struct nl_session_core *core, uint64_t now_ms,
                             struct nl_session_action *a);
// Adds the intervals to the answer to a Ping.
void session_beats_fill_pong(const struct nl_session_core *core, uint64_t now_ms,
                             Nodelink__V1__Pong *pong);

// These apply to the active stream of an agent with extensions.
void session_beats_tick(struct nl_session_core *core, uint64_t now_ms);
uint64_t session_beats_deadline(const struct nl_session_core *core);

#endif
