// Delivers notifications from a timer on the leader, one at a time for each target. It does nothing
// on other nodes. A new leader finds all unfinished deliveries in the replicated state.
//
// All functions run on the event loop thread. Each HTTP request has its own thread, so a slow
// receiver delays only its own notifications.
#ifndef NODELINK_SERVER_NOTIFY_NOTIFIER_H
#define NODELINK_SERVER_NOTIFY_NOTIFIER_H

#include "server/base/parts.h"
#include "server/notify/secrets.h"

// Returns NULL if out of memory.
struct nl_notifier *nl_notifier_new(struct nl_server *server, const char *cluster_secret);
void nl_notifier_start(struct nl_notifier *notifier);  // call when the cluster is open
// Stops all work. Call it before the cluster closes. NULL is allowed.
void nl_notifier_stop(struct nl_notifier *notifier);
// Closes the notifier, which must have no Raft proposal in flight. The timer handle is freed in the
// next loop iteration. NULL is allowed.
void nl_notifier_close(struct nl_notifier *notifier);
void nl_notifier_on_role(struct nl_notifier *notifier, enum nl_cluster_role role);

const struct nl_notify_key *nl_notifier_key(const struct nl_notifier *notifier);

#endif
