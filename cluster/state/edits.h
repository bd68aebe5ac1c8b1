// Finds the stored object that a configuration command creates or replaces. No side effects.
#ifndef NODELINK_CLUSTER_STATE_EDITS_H
#define NODELINK_CLUSTER_STATE_EDITS_H

#include "cluster/state/state.h"

// Returns the stored object in the form that its List method returns. Returns NULL if the object
// does not exist or the command edits no such object.
const ProtobufCMessage *nl_state_edited(const struct nl_state *state,
                                        const Nodelink__V1__Command *command);
// Whether the object still has the command's `if_revision`, if that is set.
bool nl_state_revision_ok(const struct nl_state *state, const Nodelink__V1__Command *command);

// Sets `paused`, `held` and `paused_after_hold` in `record`, which replaces `old` (or NULL). This
// applies only from feature version 16 and only to a schedule on hold. Otherwise returns false.
bool nl_schedule_keep_hold(const struct nl_state *state, const Nodelink__V1__ScheduleSet *m,
                           const Nodelink__V1__ScheduleRecord *old,
                           Nodelink__V1__ScheduleRecord *record);

#endif
