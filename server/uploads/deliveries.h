// Tasks whose standard input was given to a node once, for many of them (TaskSpec.upload): the node
// that has the agent's stream says it to them, each at its agent's own pace.
//
// Loop thread.
#ifndef NODELINK_SERVER_UPLOADS_DELIVERIES_H
#define NODELINK_SERVER_UPLOADS_DELIVERIES_H

#include <stdbool.h>

#include "cluster/state/state.h"

struct nl_server;
struct nl_deliveries;

struct nl_deliveries *nl_deliveries_new(struct nl_server *server);  // NULL: no memory
void nl_deliveries_on_effect(struct nl_deliveries *deliveries, const struct nl_effect *effect);
// Anything may have changed.
void nl_deliveries_on_restored(struct nl_deliveries *deliveries);
// Before the cluster closes. NULL is allowed.
void nl_deliveries_stop(struct nl_deliveries *deliveries);
bool nl_deliveries_idle(const struct nl_deliveries *deliveries);  // no proposal is under way
// The timer handle is gone when the loop has turned. NULL is allowed.
void nl_deliveries_close(struct nl_deliveries *deliveries);

#endif
