#include "server/jobs/pace.h"

#include <stddef.h>
#include <sys/param.h>

#include "cluster/state/runs/pacing.h"

enum {
    SLOT_MS = 50,
    PATIENCE_MS = 500,  // plus the delay at the nodes, up to the same amount
    SHARE_MIN = 16,
};

static_assert(2 * PATIENCE_MS / SLOT_MS < NL_PACE_GROUPS, "a group expires before it is reused");

static uint32_t min_u32(uint64_t a, uint32_t b) {
    return a < b ? (uint32_t)a : b;
}

void nl_pace_init(struct nl_pace *pace) {
    *pace = (struct nl_pace){.window = NL_PACE_WINDOW_FIRST, .patience_ms = PATIENCE_MS};
}

void nl_pace_dispatched(struct nl_pace *pace, uint64_t now_ms, uint64_t dispatched_ms) {
    uint64_t slot = dispatched_ms / SLOT_MS;
    struct nl_pace_group *group = &pace->groups[slot % NL_PACE_GROUPS];
    // The state's time stands still while it is ahead of the clocks, so a slot can expire.
    if (group->slot != slot || now_ms >= group->added_ms + pace->patience_ms) {
        *group = (struct nl_pace_group){.slot = slot};
    }
    group->added_ms = now_ms;
    group->tasks++;
}

void nl_pace_answered(struct nl_pace *pace, uint64_t dispatched_ms) {
    uint64_t slot = dispatched_ms / SLOT_MS;
    struct nl_pace_group *group = &pace->groups[slot % NL_PACE_GROUPS];
    if (group->slot == slot && group->tasks > 0) {
        group->tasks--;
    }
}

void nl_pace_adjust(struct nl_pace *pace, uint64_t delay_ms) {
    uint32_t window = pace->window;
    if (delay_ms > NL_PACE_DELAY_MS) {
        pace->window = MAX(window - window / 4, NL_PACE_WINDOW_MIN);
    } else if (pace->limited || window < NL_PACE_WINDOW_FIRST) {
        pace->window = min_u32(window + window / 4, NL_PACE_WINDOW_MAX);
    } else {
        // An unused window does not show that the nodes could handle it.
        pace->window = MAX(window - window / 8, NL_PACE_WINDOW_FIRST);
    }
    pace->patience_ms = PATIENCE_MS + min_u32(delay_ms, PATIENCE_MS);
    pace->limited = false;
}

uint32_t nl_pace_room(const struct nl_pace *pace, uint64_t now_ms) {
    uint64_t unanswered = 0;
    for (size_t i = 0; i < NL_PACE_GROUPS; i++) {
        if (now_ms < pace->groups[i].added_ms + pace->patience_ms) {
            unanswered += pace->groups[i].tasks;
        }
    }
    if (unanswered + NL_PACE_STEP_MIN <= pace->window) {
        return pace->window - (uint32_t)unanswered;
    }
    return now_ms >= pace->granted_ms + pace->patience_ms ? NL_PACE_WINDOW_MIN : 0;
}

struct nl_pace_shares nl_pace_share(uint32_t room, uint32_t waiting, uint64_t turn) {
    // The steps of one pass share a log entry, which every node applies without a pause.
    uint32_t hosts = min_u32(room, NL_RUN_STEPS_MAX);
    uint32_t runs = min_u32(waiting, MAX(hosts / SHARE_MIN, 1));
    return (struct nl_pace_shares){
        .first = (uint32_t)(turn % waiting), .runs = runs, .hosts = hosts / runs};
}
