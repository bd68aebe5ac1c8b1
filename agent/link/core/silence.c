// Detects a node that has stopped responding.
//
// A node that sends heartbeats (Welcome.beat_ms) sends at least one message per heartbeat interval,
// if necessary an empty one. The agent pings any other node, and disconnects after three ping
// intervals without a message.
//
// In both cases the agent counts missed timer intervals, not elapsed time. A pause of this process
// therefore counts as one miss, and data waiting in the socket is read before the next miss is
// counted.
//
// A node closes a stream that is silent for three intervals, and repeats on the next stream the
// requests that still apply. After a pause of that length, the agent drops the stream unread: it
// holds old requests whose tasks may have been declared lost and started again. After a shorter
// pause the requests remain valid, but the time that they may have waited is deducted.
//
// In a large fleet, the node slows the heartbeats of an idle agent that has a standby. It announces
// that in a Pong. The next request ends it on both sides, without a message of its own. The node's
// timeout then starts with that request, so the agent's timer must keep its usual interval to
// detect a pause.
#include "agent/link/core/internal.h"
#include "common/link/timing.h"
#include "common/proto/heartbeats.h"

enum {
    NODE_WAITS_PINGS = 3,  // the node's limit; see server/agents/session_beats.c
    PAUSE_MS = 250,        // a timer this late means that the process was paused, not busy
    OPENING_MS = 1000,     // interval of the check for a pause while a stream is opening
};

static uint64_t get_ping_step_ms(const struct nl_link_core *core) {
    unsigned n = core->silences < NL_LINK_SILENCES_MAX ? core->silences : NL_LINK_SILENCES_MAX;
    return (uint64_t)NL_LINK_STEP_MS << n;
}

void nl_link_silence_welcome(struct nl_link_conn *conn, const Nodelink__V1__Welcome *welcome) {
    conn->ping_ms =
        welcome->ping_interval_ms == 0 ? NL_LINK_PING_MS_DEFAULT : welcome->ping_interval_ms;
    conn->ping_ms = conn->ping_ms < NL_LINK_PING_MS_MIN ? NL_LINK_PING_MS_MIN : conn->ping_ms;
    conn->beat_ms = welcome->beat_ms;
}

void nl_link_ping(struct nl_link_core *core, struct nl_link_conn *conn) {
    Nodelink__V1__Ping message = NODELINK__V1__PING__INIT;
    message.nonce = conn->ping_nonce = core->random;
    message.has_standby = conn->told_standby = nl_link_core_has_standby(core);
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

// Handles a pause of this process, during which the node may have received nothing for `silent_ms`.
// Drops the connection and returns false if the node's timeout has passed.
static bool resume_after_pause(struct nl_link_core *core, struct nl_link_conn *conn,
                               uint64_t silent_ms) {
    if (silent_ms >= NODE_WAITS_PINGS * conn->ping_ms) {
        nl_link_standby_reset(core);  // a suspended host may wake up on another network
        nl_link_conn_drop(core, conn,
                          "this process was stalled for longer than the node's timeout");
        return false;
    }
    // Send a ping to find where the delayed messages end: any message that arrives after the reply
    // was not delayed by the pause.
    nl_link_ping(core, conn);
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
        // The node's timeout is unknown until its Welcome arrives, so keep waiting.
        nl_link_silence_opening(core, conn);
    } else {
        uint64_t from_ms = max_u64(conn->said_at_ms, conn->excused_until_ms);
        (void)resume_after_pause(core, conn, core->now_ms - from_ms);
    }
}

// Sets the timer of a stream with slow heartbeats. A request that is still unread was sent
// recently, because this process is running now. The margin covers a pause that is too short to
// detect.
static void wait_for_slow_beat(struct nl_link_core *core, struct nl_link_conn *conn) {
    uint64_t recent_ms = core->now_ms - min_u64(core->now_ms, 2 * conn->beat_ms);
    uint64_t answer_due_ms = conn->said_at_ms + NL_SLOW_BEATS_PER_ANSWER * conn->slow_ms;
    conn->excused_until_ms = max_u64(conn->excused_until_ms, min_u64(recent_ms, answer_due_ms));
    conn->ping_at_ms = min_u64(conn->late_at_ms, core->now_ms + conn->beat_ms);
}

static void expect_beat(struct nl_link_core *core, struct nl_link_conn *conn) {
    uint64_t interval_ms = max_u64(conn->beat_ms, conn->slow_ms);
    conn->missed = 0;
    conn->late_at_ms = core->now_ms + interval_ms + NL_LINK_LATE_STEPS * get_ping_step_ms(core);
    conn->ping_at_ms = conn->late_at_ms;
    if (conn->slow_ms != 0) {
        wait_for_slow_beat(core, conn);
    }
}

static void set_slow_ms(struct nl_link_core *core, struct nl_link_conn *conn, uint64_t slow_ms) {
    if ((slow_ms != 0) != (conn->slow_ms != 0)) {
        nl_link_log_conn(core, NL_LOG_DEBUG,
                         slow_ms != 0 ? "slow heartbeats started" : "slow heartbeats ended", conn,
                         NULL);
    }
    conn->slow_ms = slow_ms;
    conn->slow_before_ms = 0;
}

void nl_link_silence_pong(struct nl_link_core *core, struct nl_link_conn *conn,
                          const Nodelink__V1__Pong *pong) {
    if (pong->nonce == conn->ping_nonce) {
        conn->behind_ms = 0;
    }
    if (pong->beat_ms != 0 && conn->beat_ms != 0 && conn->state == NL_LINK_UP) {
        uint64_t interval_ms = min_u64(pong->beat_ms, NL_SLOW_BEAT_MS_MAX);
        set_slow_ms(core, conn, interval_ms > conn->beat_ms ? interval_ms : 0);
        expect_beat(core, conn);
    }
}

void nl_link_silence_request(struct nl_link_core *core, struct nl_link_conn *conn,
                             const Nodelink__V1__TaskRequest *request) {
    if (!nl_request_is_work(request)) {
        return;
    }
    uint64_t before_ms = conn->slow_ms;
    if (before_ms != 0) {
        set_slow_ms(core, conn, 0);
        expect_beat(core, conn);
    }
    conn->slow_before_ms = before_ms;
}

void nl_link_silence_resume_slow(struct nl_link_core *core, struct nl_link_conn *conn) {
    if (conn->slow_before_ms != 0 && conn->missed == 0) {
        set_slow_ms(core, conn, conn->slow_before_ms);
        expect_beat(core, conn);
    }
}

void nl_link_silence_check_standby(struct nl_link_core *core) {
    struct nl_link_conn *conn = &core->main;
    if (conn->state != NL_LINK_UP || conn->slow_ms == 0 || !conn->told_standby ||
        nl_link_core_has_standby(core)) {
        return;
    }
    set_slow_ms(core, conn, 0);
    if (conn->missed == 0) {
        expect_beat(core, conn);
    }
    nl_link_ping(core, conn);
}

void nl_link_silence_heard(struct nl_link_core *core, struct nl_link_conn *conn) {
    conn->heard = true;
    if (conn->up_at_ms != 0 && core->now_ms >= conn->up_at_ms + core->options.stable_ms) {
        core->silences = 0;
    }
    if (conn->beat_ms != 0) {
        expect_beat(core, conn);
    }
}

bool nl_link_silence_begin(struct nl_link_core *core, struct nl_link_conn *conn) {
    // If this process was paused while the stream opened, the node may have timed out. The node's
    // timeout starts when it sends Welcome, and that message was delayed by at most the pause.
    if (conn->behind_ms != 0 && !resume_after_pause(core, conn, conn->behind_ms + OPENING_MS)) {
        return false;
    }
    conn->ping_at_ms = core->now_ms + conn->ping_ms;
    nl_link_silence_heard(core, conn);
    return true;
}

void nl_link_silence_beat(struct nl_link_core *core, struct nl_link_conn *conn) {
    // `behind_ms` is how long received messages may have waited during a pause of this process.
    // Messages after this heartbeat were sent one interval later, so they waited that much less.
    // A slow heartbeat can follow another message at any time.
    if (conn->slow_ms == 0) {
        conn->behind_ms -= min_u64(conn->behind_ms, conn->beat_ms);
    }
    conn->beats = conn->sent ? 1 : conn->beats + 1;
    conn->sent = false;
    if (conn->beats < (conn->slow_ms != 0 ? NL_SLOW_BEATS_PER_ANSWER : NL_LINK_BEATS_PER_ANSWER)) {
        return;
    }
    if (conn->told_standby != nl_link_core_has_standby(core)) {
        nl_link_ping(core, conn);
    } else {
        Nodelink__V1__TaskResponse nothing = NODELINK__V1__TASK_RESPONSE__INIT;
        nl_link_do_send(core, conn, &nothing);
    }
}

static void on_late_heartbeat(struct nl_link_core *core, struct nl_link_conn *conn) {
    if (conn->missed == NL_LINK_ASKED_MAX) {
        core->silences++;
        nl_link_conn_drop(core, conn, "the node does not respond");
        return;
    }
    conn->missed++;
    nl_link_ping(core, conn);
    conn->ping_at_ms = core->now_ms + get_ping_step_ms(core);
}

void nl_link_silence_suspect(struct nl_link_core *core, struct nl_link_conn *conn) {
    if (conn->state != NL_LINK_UP || conn->beat_ms == 0 || conn->missed == NL_LINK_ASKED_MAX) {
        return;
    }
    nl_link_log_conn(core, NL_LOG_INFO, "the other nodes have lost contact with this node", conn,
                     NULL);
    conn->missed = NL_LINK_ASKED_MAX - 1;
    on_late_heartbeat(core, conn);
}

void nl_link_silence_tick(struct nl_link_core *core, struct nl_link_conn *conn) {
    if (conn->slow_ms != 0 && conn->missed == 0 && core->now_ms < conn->late_at_ms) {
        wait_for_slow_beat(core, conn);
        return;
    }
    if (conn->beat_ms != 0) {
        on_late_heartbeat(core, conn);
        return;
    }
    conn->missed = conn->heard ? 0 : conn->missed + 1;
    if (conn->missed >= NL_LINK_MISSED_PINGS_MAX) {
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
