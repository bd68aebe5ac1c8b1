// Decides how many hosts the leader may start now. No I/O and no clock.
//
// The *window* limits the tasks that were dispatched but are not yet reported as started. It
// shrinks while requests wait at some node, and grows while it is the only limit. Running tasks and
// tasks for offline hosts do not count. A slow host counts only for a short time.
#ifndef NODELINK_SERVER_JOBS_PACE_H
#define NODELINK_SERVER_JOBS_PACE_H

#include <stdint.h>

enum {
    NL_PACE_WINDOW_MIN = 128,
    NL_PACE_WINDOW_FIRST = 256,
    NL_PACE_WINDOW_MAX = 4096,
    NL_PACE_STEP_MIN = 32,  // fewer hosts are not worth a log entry
    NL_PACE_DELAY_MS = 30,  // the delay at the nodes above which the window shrinks
    NL_PACE_GROUPS = 32,
};

// Unanswered tasks that were dispatched at about the same time.
struct nl_pace_group {
    uint64_t slot;      // derived from the state's time
    uint64_t added_ms;  // monotonic
    uint32_t tasks;
};

struct nl_pace {
    uint32_t window;
    uint32_t patience_ms;  // how long an unanswered task counts
    uint64_t granted_ms;   // when hosts were last started
    bool limited;          // work has waited for the window since the last adjustment
    struct nl_pace_group groups[NL_PACE_GROUPS];
};

void nl_pace_init(struct nl_pace *pace);
// `dispatched_ms` is that of the task.
void nl_pace_dispatched(struct nl_pace *pace, uint64_t now_ms, uint64_t dispatched_ms);
void nl_pace_answered(struct nl_pace *pace, uint64_t dispatched_ms);
// Call this about ten times a second with the result of nl_cluster_delay_ms.
void nl_pace_adjust(struct nl_pace *pace, uint64_t delay_ms);
// Returns how many hosts may start now: 0, or at least NL_PACE_STEP_MIN. Tasks that operators
// submit use the same window and never wait for it, but they cannot stop runs completely.
uint32_t nl_pace_room(const struct nl_pace *pace, uint64_t now_ms);

// Divides room among `waiting` runs. The runs from number `first` on, in a circle, get a turn.
struct nl_pace_shares {
    uint32_t first, runs;
    uint32_t hosts;  // for each of them
};
// `turn` is the sum of `runs` of all earlier results. `room` and `waiting` must not be 0.
struct nl_pace_shares nl_pace_share(uint32_t room, uint32_t waiting, uint64_t turn);

#endif
