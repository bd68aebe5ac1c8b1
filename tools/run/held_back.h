// Reports hosts that wait because of a limit that the user did not set.
#ifndef NODELINK_TOOLS_RUN_HELD_BACK_H
#define NODELINK_TOOLS_RUN_HELD_BACK_H

#include <stdint.h>
#include <uv.h>

#include "tools/core/cli.h"

struct nl_run_many;

// Part of a run on many agents. Each kind of limit is reported once.
struct nl_run_held_back {
    uv_timer_t timer;
    uint64_t started_ms;  // when the latest host started
    bool saw_full_agent;  // at the previous check
    bool reported_limit, reported_capacity, reported_pace;
};

void nl_run_held_back_watch(struct nl_run_many *m);
void nl_run_held_back_unwatch(struct nl_run_many *m);

#endif
