// Schedules that start a run when hosts join or boot.
//
// Each join or boot (an arrival) gets the next number, which is stored with its agent. A schedule
// stores the last number that it has handled, so it handles each arrival once. From feature version
// 17 on, the leader handles arrivals at once and makes the selected hosts due (turns.c). In feature
// version 16, arrivals stay unhandled until their run can start.

#include "cluster/state/internal.h"
#include "cluster/state/schedule_hosts.h"
#include "common/proto/runs.h"

typedef Nodelink__V1__ScheduleRecord Record;

bool nl_agent_is_new(const struct nl_agent *agent) {
    // An agent is new until its join has been counted as an arrival. An agent that has an epoch but
    // no serial number is not new: it may have connected before arrivals were counted.
    return agent->join_arrival == 0 && (agent->epoch == 0 || agent->serial != 0);
}

void nl_agent_arrive(struct nl_state *state, struct nl_agent *agent, bool rebooted) {
    bool joins = nl_agent_is_new(agent);
    if (nl_state_has_plans(state) && (joins || rebooted)) {
        agent->boot_arrival = ++state->globals.last_arrival;
        agent->join_arrival = joins ? agent->boot_arrival : agent->join_arrival;
    }
}

uint64_t nl_state_last_arrival(const struct nl_state *state) {
    return state->globals.last_arrival;
}

uint64_t nl_schedule_arrival_of(const Record *record, const struct nl_agent *agent) {
    bool boot = record->schedule->when == NODELINK__V1__SCHEDULE__WHEN__BOOT;
    return boot ? agent->boot_arrival : agent->join_arrival;
}

bool nl_schedule_awaits(const Record *record, const struct nl_agent *agent) {
    uint64_t arrival = nl_schedule_arrival_of(record, agent);
    bool skipped = arrival > record->skipped_after && arrival <= record->skipped_until;
    return arrival > record->arrival && !skipped;
}

// Skips the arrivals of the pause that ends now. Earlier arrivals stay unhandled. Only one range is
// stored, so if they stay unhandled through several pauses, those of the earlier pauses count too.
static void skip_paused_arrivals(Record *record, uint64_t last) {
    if (record->arrival >= record->paused_arrival) {
        record->arrival = last;
    } else if (record->paused_arrival < last) {
        record->skipped_after = record->paused_arrival;
        record->skipped_until = last;
    }
}

void nl_trigger_arm(const struct nl_state *state, Record *record) {
    if (!nl_schedule_is_trigger(record->schedule)) {
        return;
    }
    const Record *old = nl_state_schedule(state, record->name);
    uint64_t last = state->globals.last_arrival;
    // A hold discards unhandled arrivals, because they may have been handled after the backup.
    if (old == NULL || old->held || old->schedule->when != record->schedule->when) {
        record->arrival = record->paused_arrival = last;
    } else if (!old->paused && record->paused) {
        record->paused_arrival = last;
    } else if (old->paused && !record->paused) {
        skip_paused_arrivals(record, last);
    }
    record->next_ms = 0;
    record->replan = false;
}

const Record *nl_state_trigger_next(const struct nl_state *state, const Record *after) {
    const struct nl_table *table = &state->schedules;
    uint32_t slot = nl_order_above(table, NL_ORDER_ALL, table->root, NL_TRIGGER_KEY,
                                   after != NULL ? after->name : NULL);
    const Record *record =
        slot != NL_SLOT_NONE ? (const Record *)nl_note_at(table, slot)->message : NULL;
    return record != NULL && nl_schedule_is_trigger(record->schedule) && !record->paused ? record
                                                                                         : NULL;
}
