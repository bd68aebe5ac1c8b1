// The timeouts and intervals of an agent's connections. The files of agent/link/core that apply
// them are named below.
#ifndef NODELINK_COMMON_LINK_TIMING_H
#define NODELINK_COMMON_LINK_TIMING_H

// Opening a stream: conn.c and race.c.
enum {
    NL_LINK_LATE_MS = 500,  // after this time, another attempt starts in parallel
    NL_LINK_HEADERS_MS = 5000,
    NL_LINK_WELCOME_MS = 10000,
    NL_LINK_STABLE_MS = 10000,  // a stream that lasts this long resets the backoff
};

// Reconnecting before the cluster fails the agent's tasks: grace.c.
enum {
    NL_LINK_GRACE_MS_DEFAULT = 60000,  // until a node has reported its setting
    // A node that is cut off from the leader keeps sending heartbeats for a few seconds after the
    // cluster's timer has started.
    NL_LINK_GRACE_BEFORE_MS = 10000,
    NL_LINK_GRACE_AFTER_MS = 20000,  // a node notices a silent agent after 15 s by default
    NL_LINK_GRACE_PAUSE_MS = 1000,
    NL_LINK_GRACE_ATTEMPT_MS = 3000,  // TCP retransmits too rarely after this time
};

// Detecting a silent node: silence.c.
enum {
    NL_LINK_PING_MS_MIN = 100,
    NL_LINK_PING_MS_DEFAULT = 10000,
    NL_LINK_MISSED_PINGS_MAX = 3,
    // When a heartbeat is LATE_STEPS steps late, the agent pings once per step, and disconnects
    // after ASKED_MAX unanswered pings. The total of 2.25 s tolerates a node whose loop is busy
    // for 2 s. Each ping also helps TCP to detect lost packets sooner.
    NL_LINK_STEP_MS = 250,
    NL_LINK_LATE_STEPS = 5,
    NL_LINK_ASKED_MAX = 4,
    // The ping step doubles each time the agent disconnects from a silent node, at most this many
    // times. The longest wait is then about three default ping intervals. Without the doubling, the
    // agent would disconnect repeatedly from a slow network or an overloaded cluster.
    NL_LINK_SILENCES_MAX = 3,
    // The agent answers every third heartbeat. This costs no extra packets: gRPC's flow control
    // sends one for every second unanswered heartbeat anyway, and can combine it with the answer.
    NL_LINK_BEATS_PER_ANSWER = 3,
};

// A command that ends within this time reports only its result: short_task.c.
enum { NL_LINK_START_DELAY_MS = 20 };

// Trying new connection settings: trial.c.
enum {
    // A connected agent waits for a random time first. Its upper limit grows with the fleet.
    NL_LINK_TRIAL_DELAY_MS_MIN = 1000,
    NL_LINK_TRIAL_DELAY_MS_MAX = 10000,
    NL_LINK_TRIAL_HEAD_START_MS = 1000,  // over the proven settings, when the agent starts
};

// The standby connection: standby.c.
enum {
    // This timeout is long, because nothing waits for the standby connection and a cancelled
    // handshake is wasted work.
    NL_LINK_STANDBY_CONNECT_MS = 30000,
    NL_LINK_STANDBY_PING_MS = 20000,      // below the usual idle timeouts of proxies
    NL_LINK_STANDBY_PING_MS_MAX = 30000,  // the longest delay that a node may ask for
    NL_LINK_STANDBY_ANSWER_MS = 750,  // a standby whose ping is unanswered for longer is not used
    NL_LINK_STANDBY_NEXT_ADDRESS_MS = 500,
    // The minimum number of connection attempts per round. One address may need several, because a
    // load balancer may choose the node that the agent already uses.
    NL_LINK_STANDBY_ROUND_MIN = 3,
    NL_LINK_STANDBY_DOUBLINGS_MAX = 10,
    NL_LINK_STANDBY_WAIT_MS_MAX = 600000,
};

#endif
