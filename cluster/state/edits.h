// Finds the stored object that a configuration command creates or replaces. No side effects.
#ifndef NODELINK_CLUSTER_STATE_EDITS_H
#define NODELINK_CLUSTER_STATE_EDITS_H

#include "cluster/state/state.h"

// Returns the stored object in the form that its List method returns. Returns NULL if the object
// does not exist or the command edits no such object.
const ProtobufCMessage *nl_state_edited(const struct nl_state *state,
                                        const Nodelink__V1__Command *command);
// Returns true if the command sets no `if_revision`, or if the object still has that revision.
bool nl_state_revision_ok(const struct nl_state *state, const Nodelink__V1__Command *command);

// Returns NL_OUTCOME_OK if the schedule can be stored, and otherwise INVALID or LIMIT.
enum nl_outcome_code nl_schedule_set_outcome(const struct nl_state *state,
                                             Nodelink__V1__Schedule *schedule);

// Keeps a schedule on hold when `record` replaces `old`, by setting `paused`, `held` and
// `paused_after_hold` in `record`. Returns false and changes nothing if `old` is NULL or not on
// hold, or before feature version 16.
bool nl_schedule_keep_hold(const struct nl_state *state, const Nodelink__V1__ScheduleSet *m,
                           const Nodelink__V1__ScheduleRecord *old,
                           Nodelink__V1__ScheduleRecord *record);

#endif
