// Membership changes that scenarios can request as a simulated operator.
#ifndef NODELINK_TESTS_SIM_MEMBERS_H
#define NODELINK_TESTS_SIM_MEMBERS_H

#include <stdint.h>

#include "cluster/cluster.h"

struct sim_node;

// Sends all later change requests to this node. NULL selects any node.
void sim_members_ask(struct sim_node *node);
// These functions send a change request immediately and repeat it until it is answered.
void sim_members_add(const struct sim_node *node, uint64_t replaces);
void sim_members_change(enum nl_cluster_verb verb, uint64_t id);
bool sim_members_answered(void *unused);
// Stops repeating the requests that are still unanswered.
void sim_members_withdraw(void);

// Powers the node off. It restarts later, possibly with an empty disk. Call
// sim_members_start_emptied to restart it sooner.
void sim_members_lose_disk(struct sim_node *node);
void sim_members_start_emptied(uint64_t index);

bool sim_members_runs(const struct sim_node *node);
bool sim_members_is_dead(const struct sim_node *node);  // stopped after losing its disk
struct sim_node *sim_members_free(void);                // a machine without a node

#endif
