// Whether the node is still there.
//
// One that gives beats (Welcome.beat_ms) says something at least so often, an empty message if
// there is nothing else. Of one that doesn't the agent asks for a word, and three ping intervals
// without any are too many.
//
// In both cases ping times without a word are counted, not time: after a pause of this process one
// is missed, not many, and what waits in the socket is read before the next is counted.
//
// But a node that hears nothing for three intervals gives the stream up, and what it still wants it
// says on the next one. A process that stood still for so long finds the old requests first, and
// their tasks may have been declared lost and begun again: it leaves the stream unread. After a
// shorter pause they count, less the time that they may have waited.
#include "agent/link/core/internal.h"

enum {
    PING_MS_MIN = 100,
    PING_MS_DEFAULT = 10000,
    MISSED_PINGS_MAX = 3,
    NODE_WAITS_PINGS = 3,  // server/agents/session_core.c, on_silence
    PAUSE_MS = 250,        // a timer so late was not only busy
    OPENING_MS = 1000,     // how often a stream that is not up yet looks for a pause
    // With beats: asked when one is late by 5 steps, then with each step; left after 4 of these.
    // Together 2.25 s: a node whose loop is busy for 2 s stays, and of lost packets each question
    // makes TCP find out sooner.
    STEP_MS = 250,
    LATE_STEPS = 5,
    ASKED_MAX = 4,
    // A line that takes longer for one message, or a cluster that is too slow for all of its
    // agents, would be left again and again: each time the steps are twice as long, up to what
    // three pings at the default interval take.
    SILENCES_MAX = 3,
    // Every third one costs no more packets than none: gRPC's flow control sends something at every
    // second one that is not answered, and takes the chance to say it with an answer.
    BEATS_PER_ANSWER = 3,
};

static uint64_t step_ms(const struct nl_link_core *core) {
    unsigned n = core->silences < SILENCES_MAX ? core->silences : SILENCES_MAX;
    return (uint64_t)STEP_MS << n;
}

void nl_link_silence_welcome(struct nl_link_conn *conn, const Nodelink__V1__Welcome *welcome) {
    conn->ping_ms = welcome->ping_interval_ms == 0 ? PING_MS_DEFAULT : welcome->ping_interval_ms;
    conn->ping_ms = conn->ping_ms < PING_MS_MIN ? PING_MS_MIN : conn->ping_ms;
    conn->beat_ms = welcome->beat_ms;
}

void nl_link_ping(struct nl_link_core *core, struct nl_link_conn *conn) {
    Nodelink__V1__Ping message = NODELINK__V1__PING__INIT;
    message.nonce = conn->ping_nonce = core->random;
    Nodelink__V1__TaskResponse response = NODELINK__V1__TASK_RESPONSE__INIT;
    response.agent_id = (char *)core->options.agent_id;
    response.epoch = conn->epoch;
    response.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_PING;
    response.ping = &message;
    nl_link_do_send(core, conn, &response);
}

bool nl_link_silence_opens(const struct nl_link_conn *conn) {
    return conn->state == NL_LINK_SAVING || (conn->state == NL_LINK_HELLO && conn->said_hello);
}

void nl_link_silence_opening(struct nl_link_core *core, struct nl_link_conn *conn) {
    conn->ping_at_ms = core->now_ms + OPENING_MS;
}

// After a pause, when the node may have heard nothing for so long.
static bool goes_on(struct nl_link_core *core, struct nl_link_conn *conn, uint64_t silent_ms) {
    if (silent_ms >= NODE_WAITS_PINGS * conn->ping_ms) {
        nl_link_standby_reset(core);  // a suspended host may wake up on another network
        nl_link_conn_drop(core, conn,
                          "this process was stalled for longer than the node's timeout");
        return false;
    }
    nl_link_ping(core, conn);  // what is behind its answer has not waited
    return true;
}

void nl_link_silence_awake(struct nl_link_core *core, struct nl_link_conn *conn) {
    bool opens = nl_link_silence_opens(conn);
    if ((!opens && conn->state != NL_LINK_UP) || core->now_ms < conn->ping_at_ms + PAUSE_MS) {
        return;
    }
    uint64_t late_ms = core->now_ms - conn->ping_at_ms;
    conn->behind_ms = late_ms > conn->behind_ms ? late_ms : conn->behind_ms;
    if (opens) {
        nl_link_silence_opening(core, conn);  // its Welcome says how long the node waits
    } else {
        (void)goes_on(core, conn, core->now_ms - conn->said_at_ms);
    }
}

void nl_link_silence_pong(struct nl_link_conn *conn, uint64_t nonce) {
    if (nonce == conn->ping_nonce) {
        conn->behind_ms = 0;
    }
}

void nl_link_silence_heard(struct nl_link_core *core, struct nl_link_conn *conn) {
    conn->heard = true;
    if (conn->up_at_ms != 0 && core->now_ms >= conn->up_at_ms + core->options.stable_ms) {
        core->silences = 0;
    }
    if (conn->beat_ms != 0) {
        conn->missed = 0;
        conn->ping_at_ms = core->now_ms + conn->beat_ms + LATE_STEPS * step_ms(core);
    }
}

bool nl_link_silence_begin(struct nl_link_core *core, struct nl_link_conn *conn) {
    // It counts from its Welcome on, which waited here for no longer than the pause.
    if (conn->behind_ms != 0 && !goes_on(core, conn, conn->behind_ms + OPENING_MS)) {
        return false;
    }
    conn->ping_at_ms = core->now_ms + conn->ping_ms;
    nl_link_silence_heard(core, conn);
    return true;
}

void nl_link_silence_beat(struct nl_link_core *core, struct nl_link_conn *conn) {
    // What comes behind it was sent so much later than what came before.
    conn->behind_ms -= conn->behind_ms < conn->beat_ms ? conn->behind_ms : conn->beat_ms;
    conn->beats = conn->sent ? 1 : conn->beats + 1;
    conn->sent = false;
    if (conn->beats >= BEATS_PER_ANSWER) {
        Nodelink__V1__TaskResponse nothing = NODELINK__V1__TASK_RESPONSE__INIT;
        nl_link_do_send(core, conn, &nothing);
    }
}

static void beat_is_late(struct nl_link_core *core, struct nl_link_conn *conn) {
    if (conn->missed == ASKED_MAX) {
        core->silences++;
        nl_link_conn_drop(core, conn, "the node does not respond");
        return;
    }
    conn->missed++;
    nl_link_ping(core, conn);
    conn->ping_at_ms = core->now_ms + step_ms(core);
}

void nl_link_silence_tick(struct nl_link_core *core, struct nl_link_conn *conn) {
    if (conn->beat_ms != 0) {
        beat_is_late(core, conn);
        return;
    }
    conn->missed = conn->heard ? 0 : conn->missed + 1;
    if (conn->missed >= MISSED_PINGS_MAX) {
        nl_link_conn_drop(core, conn, "silent for three ping intervals");
        return;
    }
    if (!conn->heard || !conn->sent) {
        nl_link_ping(core, conn);
    }
    conn->heard = false;
    conn->sent = false;
    conn->ping_at_ms = core->now_ms + conn->ping_ms;
}
