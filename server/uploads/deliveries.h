// Delivers an upload (TaskSpec.upload) to the standard input of the tasks that use it. The node
// that an agent is connected to sends the data, as fast as that agent accepts it.
//
// All functions run on the event loop thread.
#ifndef NODELINK_SERVER_UPLOADS_DELIVERIES_H
#define NODELINK_SERVER_UPLOADS_DELIVERIES_H

#include "cluster/state/state.h"

struct nl_server;
struct nl_deliveries;

struct nl_deliveries *nl_deliveries_new(struct nl_server *server);  // NULL: no memory
void nl_deliveries_on_effect(struct nl_deliveries *deliveries, const struct nl_effect *effect);
// Checks all deliveries again. Call this after the replicated state was replaced, because any task
// may have changed.
void nl_deliveries_on_restored(struct nl_deliveries *deliveries);
// Stops all deliveries. Call this before the cluster closes. NULL is allowed.
void nl_deliveries_stop(struct nl_deliveries *deliveries);
bool nl_deliveries_idle(const struct nl_deliveries *deliveries);  // no proposal is in flight
// Closes the module. Its timer handle is freed in the next loop iteration. NULL is allowed.
void nl_deliveries_close(struct nl_deliveries *deliveries);

#endif
