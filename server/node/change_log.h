// One line of the log for each change of a task's or an agent's state (the cluster's own changes
// are node_life.c's). Every node sees every change; the one that holds the agent's stream says it,
// or the leader if nobody does. More than a few hundred tasks' changes per second are counted
// instead of told, unless the level of "task" is debug.
//
// Loop thread. Not while the node catches up: what it replays was told by who was there.
#ifndef NODELINK_SERVER_NODE_CHANGE_LOG_H
#define NODELINK_SERVER_NODE_CHANGE_LOG_H

#include "cluster/state/state.h"

struct nl_server;

// Returns whether this node logs the agent's changes and exports the spans of its tasks. Only one
// node does: the node that the agent is connected to, or the leader if there is none.
bool nl_is_reporting_node(const struct nl_server *server, const struct nl_agent *agent);
void nl_change_log_on_effect(struct nl_server *server, const struct nl_effect *effect);
// Two agents run under its id (sharing.h).
void nl_change_log_shared(struct nl_server *server, const struct nl_agent *agent);

#endif
