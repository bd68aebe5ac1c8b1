// Validates notification targets, and the notification settings of runs and schedules. These
// functions only read the state. No message contains a URL or a key.
#ifndef NODELINK_SERVER_NOTIFY_TARGETS_H
#define NODELINK_SERVER_NOTIFY_TARGETS_H

#include <nodelink/v1/control.pb-c.h>

#include "cluster/state/notify.h"
#include "server/notify/secrets.h"

enum { NL_NOTIFY_WHY = 768 };

// Whether the settings are valid and their targets exist. NULL is valid.
bool nl_notify_settings_ok(const struct nl_state *state, const Nodelink__V1__Notify *notify,
                           char why[NL_NOTIFY_WHY]);

// The change that a request would make to a notification target. This struct holds pointers into
// itself and into the request, so do not copy it.
struct nl_target_change {
    Nodelink__V1__NotifyTargetSet set;  // the command for the Raft log
    Nodelink__V1__NotifyTarget target;  // the command's target; the caller fills in set_by
    bool existed, changed, url_changed, key_changed;
};
// Validates the request and builds the change. Always close *ret, even after an error. Returns
// NL_EINVAL with the reason in `why`, or NL_ENOMEM.
int nl_notify_prepare(const struct nl_state *state, const struct nl_notify_key *key,
                      const Nodelink__V1__SetNotifyTargetRequest *request,
                      struct nl_target_change *ret, char why[NL_NOTIFY_WHY]);
void nl_target_change_close(struct nl_target_change *change);

#endif
