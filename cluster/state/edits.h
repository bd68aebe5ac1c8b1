// The stored object that a configuration command creates or replaces. Pure.
#ifndef NODELINK_CLUSTER_STATE_EDITS_H
#define NODELINK_CLUSTER_STATE_EDITS_H

#include "cluster/state/state.h"

// The record as the kind's List method returns it. NULL: there is none, or the command is of
// another kind.
const ProtobufCMessage *nl_state_edited(const struct nl_state *state,
                                        const Nodelink__V1__Command *command);
// Whether the object still has the command's `if_revision`, if that is set.
bool nl_state_revision_ok(const struct nl_state *state, const Nodelink__V1__Command *command);

// Sets `paused`, `held` and `paused_after_hold` of the record that replaces `old` (or NULL). Only
// for feature version 16, and only for a schedule on hold: false otherwise.
bool nl_schedule_keep_hold(const struct nl_state *state, const Nodelink__V1__ScheduleSet *m,
                           const Nodelink__V1__ScheduleRecord *old,
                           Nodelink__V1__ScheduleRecord *record);

#endif
