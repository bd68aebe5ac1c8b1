// In a large fleet, an idle agent with a standby gets slow heartbeats, because the standby tells it
// when this node fails. A Pong announces the interval. The next request ends it on both sides.
//
// If there is no room for all standbys, agents without one get slow heartbeats too, and rely on
// gRPC's keepalive. Otherwise, the loss of a node would multiply the load on the remaining ones.
//
// Slow heartbeats are sent at fixed times that depend on the agent's id, so a run on all hosts does
// not synchronize them.
#include "server/agents/session_beats.h"

#include <string.h>

#include "common/proto/heartbeats.h"
#include "server/agents/session_slots.h"

enum {
    // Idle traffic is sent in batches at this interval, which saves most thread wake-ups.
    BATCH_MS = 250,
    STANDBY_PING_MS = 28000,
};

// So often that an idle agent costs as many packets as one that pings at the interval.
uint64_t session_beat_ms(const struct nl_session_core *core) {
    return core->beats ? core->config.ping_interval_ms * 9 / 20 : 0;
}

static uint64_t get_offered_ms(const struct nl_session_core *core) {
    return core->config.slow_beat_ms != NULL ? *core->config.slow_beat_ms : 0;
}

// Returns the slow interval for which the stream qualifies, or 0.
static uint64_t get_allowed_ms(const struct nl_session_core *core) {
    bool idle = nl_session_core_idle(core) && !core->draining;
    bool scarce = core->config.standbys_scarce != NULL && *core->config.standbys_scarce;
    if (!core->slow.supported || !(core->slow.has_standby || scarce) || !idle) {
        return 0;
    }
    return get_offered_ms(core) > session_beat_ms(core) ? get_offered_ms(core) : 0;
}

// Returns the slow interval that the stream should have now, or 0.
static uint64_t choose_slow_ms(const struct nl_session_core *core, uint64_t now_ms) {
    return now_ms >= core->slow.used_at_ms + session_beat_ms(core) ? get_allowed_ms(core) : 0;
}

static void set_slow_ms(struct nl_session_core *core, uint64_t now_ms, uint64_t interval_ms) {
    struct nl_session_slow_beats *slow = &core->slow;
    uint64_t answer_due_ms = core->heard_at_ms + NL_SLOW_BEATS_PER_ANSWER * interval_ms;
    slow->interval_ms = interval_ms;
    if (interval_ms == 0 && slow->excused_until_ms > now_ms) {
        slow->excused_until_ms = now_ms;
    } else if (interval_ms != 0 && slow->excused_until_ms < answer_due_ms) {
        slow->excused_until_ms = answer_due_ms;
    }
}

bool nl_session_core_in_use(struct nl_session_core *core, uint64_t now_ms) {
    core->slow.used_at_ms = now_ms;
    core->slow.changes++;
    if (core->slow.interval_ms == 0) {
        return false;
    }
    core->said_at_ms = now_ms;
    set_slow_ms(core, now_ms, 0);
    return true;
}

bool session_beats_resume_slow(struct nl_session_core *core, uint64_t now_ms,
                               uint64_t interval_ms) {
    if (interval_ms == 0 || interval_ms != get_allowed_ms(core)) {
        return false;
    }
    core->slow.used_at_ms = 0;
    set_slow_ms(core, now_ms, interval_ms);
    return true;
}

void session_beats_heard(struct nl_session_core *core, uint64_t now_ms) {
    core->heard_at_ms = now_ms;
    core->slow.excused_until_ms = now_ms + NL_SLOW_BEATS_PER_ANSWER * core->slow.interval_ms;
    core->pinged = false;
}

void session_beats_sent(struct nl_session_core *core, uint64_t now_ms,
                        const Nodelink__V1__TaskRequest *frame) {
    core->said_at_ms = now_ms;
    core->beat_due = false;
    if (nl_request_is_work(frame)) {
        nl_session_core_in_use(core, now_ms);
    } else if (frame->control_case == NODELINK__V1__TASK_REQUEST__CONTROL_PONG &&
               frame->pong->beat_ms != 0) {
        uint64_t told_ms = frame->pong->beat_ms;
        core->slow.changes++;
        set_slow_ms(core, now_ms, told_ms > session_beat_ms(core) ? told_ms : 0);
    }
}

// ---- messages --------------------------------------------------------------

void session_beats_fill_pong(const struct nl_session_core *core, uint64_t now_ms,
                             Nodelink__V1__Pong *pong) {
    if (core->state == NL_SESSION_STANDBY && get_offered_ms(core) != 0) {
        pong->ping_interval_ms = STANDBY_PING_MS - now_ms % BATCH_MS;
    } else if (core->slow.supported) {
        uint64_t slow_ms = choose_slow_ms(core, now_ms);
        pong->beat_ms = slow_ms != 0 ? slow_ms : session_beat_ms(core);
    }
}

// An empty message is so small that gRPC announces no new window. That would cost the agent a
// packet, and the node another to acknowledge it.
void session_beats_fill_beat(const struct nl_session_core *core, uint64_t now_ms,
                             struct nl_session_action *a) {
    nodelink__v1__task_request__init(&a->frame);
    if (choose_slow_ms(core, now_ms) != core->slow.interval_ms) {
        nodelink__v1__pong__init(&a->body.pong);
        session_beats_fill_pong(core, now_ms, &a->body.pong);
        a->frame.control_case = NODELINK__V1__TASK_REQUEST__CONTROL_PONG;
        a->frame.pong = &a->body.pong;
    }
}

// ---- time ------------------------------------------------------------------

static uint64_t get_beat_at_ms(const struct nl_session_core *core) {
    uint64_t interval_ms = core->slow.interval_ms;
    if (interval_ms == 0) {
        return core->said_at_ms + session_beat_ms(core);
    }
    unsigned hash = 0;
    HASH_FNV(core->config.agent_id, strlen(core->config.agent_id), hash);
    uint64_t offset_ms = (uint64_t)hash * BATCH_MS;
    return core->said_at_ms + interval_ms - (core->said_at_ms + offset_ms) % interval_ms;
}

static uint64_t get_silent_since_ms(const struct nl_session_core *core) {
    uint64_t excused_ms = core->slow.excused_until_ms;
    return excused_ms > core->heard_at_ms ? excused_ms : core->heard_at_ms;
}

void session_beats_tick(struct nl_session_core *core, uint64_t now_ms) {
    uint64_t interval_ms = core->config.ping_interval_ms, since_ms = get_silent_since_ms(core);
    if (now_ms >= since_ms + 3 * interval_ms) {
        session_close(core, NL_RPC_DEADLINE_EXCEEDED, "nothing heard from the agent for %llu ms",
                      (unsigned long long)(now_ms - core->heard_at_ms));
    } else if (now_ms >= since_ms + 2 * interval_ms && !core->pinged) {
        core->pinged = core->ping_due = true;
    }
    if (core->beats && !core->blocked && now_ms >= get_beat_at_ms(core)) {
        core->beat_due = true;
    }
}

uint64_t session_beats_deadline(const struct nl_session_core *core) {
    uint64_t at_ms =
        get_silent_since_ms(core) + (core->pinged ? 3 : 2) * core->config.ping_interval_ms;
    if (!core->beats || core->beat_due || core->blocked) {
        return at_ms;
    }
    uint64_t beat_at_ms = get_beat_at_ms(core);
    return beat_at_ms < at_ms ? beat_at_ms : at_ms;
}
