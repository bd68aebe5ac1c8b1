// How busy the nodes are, as this node sees it. Loop thread only.
#ifndef NODELINK_CLUSTER_LOAD_H
#define NODELINK_CLUSTER_LOAD_H

#include <stdint.h>

struct nl_cluster;

// Returns how long requests currently wait at the busiest node, without the usual network delay.
// Nodes that are down, silent or stuck do not count.
uint64_t nl_cluster_delay_ms(const struct nl_cluster *cluster);
// Returns how much longer than usual to wait for the silent node `id` before its agents are moved.
// This is 0 for a small fleet, and if the node's host has stopped acknowledging TCP packets.
uint64_t nl_cluster_patience_ms(struct nl_cluster *cluster, uint64_t id);
// Returns true if this node hears a majority of the voters, and no node that it hears can write.
// This node is then not isolated: the cluster is between two leaders.
bool nl_cluster_awaits_election(const struct nl_cluster *cluster);

#endif
