// What an operator does with the members, for scenarios.
#ifndef NODELINK_TESTS_SIM_MEMBERS_H
#define NODELINK_TESTS_SIM_MEMBERS_H

#include <stdbool.h>
#include <stdint.h>

#include "cluster/cluster.h"

struct sim_node;

// All changes are asked for through this node; NULL: through any.
void sim_members_ask(struct sim_node *node);
// One that is asked for begins at once and is asked for again until it is answered.
void sim_members_add(const struct sim_node *node, uint64_t replaces);
void sim_members_change(enum nl_cluster_verb verb, uint64_t id);
bool sim_members_answered(void *unused);
// Nobody asks again for what has no answer yet.
void sim_members_withdraw(void);

// It goes off, and may start with an empty disk: sooner with the second call.
void sim_members_lose_disk(struct sim_node *node);
void sim_members_start_emptied(uint64_t index);

bool sim_members_runs(const struct sim_node *node);
bool sim_members_is_dead(const struct sim_node *node);  // stopped without its disk
struct sim_node *sim_members_free(void);                // a machine without a node

#endif
